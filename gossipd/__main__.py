"""The program `gossipd`, also `python -m gossipd`. Started by the name `serf`, it is Serf's command line."""

from __future__ import annotations

import gc
import sys

gc.disable()  # until the daemon runs: start-up makes no garbage worth looking for


def main() -> int:
    if sys.argv[0].rpartition("/")[2] == "serf":
        from gossipd.serfcli.main import run

        run()
    import signal

    signal.signal(signal.SIGHUP, lambda number, frame: None)  # there is nothing to reload yet
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # ends the program without a traceback, until the daemon handles it
    from gossipd.daemon.main import main as run_gossipd

    return run_gossipd()


if __name__ == "__main__":
    sys.exit(main())
