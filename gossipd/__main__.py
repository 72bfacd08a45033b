"""The entry point of `gossipd` and `python -m gossipd`. When invoked as `serf`, it runs the `serf` command instead."""

from __future__ import annotations

import gc
import sys

from gossipd.base.text import LOCALE_ERROR, is_garbled_by_locale

# Start-up creates little garbage, so collecting would only cost time. The collector is enabled once the daemon runs.
gc.disable()


def main() -> int:
    """Run the daemon and return its exit status. If the program's name is `serf`, run that command and exit instead."""
    if is_garbled_by_locale(" ".join(sys.argv[1:])):
        sys.exit(f"gossipd: an argument {LOCALE_ERROR}")
    if sys.argv[0].rpartition("/")[2] == "serf":
        from gossipd.serfcli.main import run

        run()
    import signal  # imported here because it is slow to load and the `serf` command does not need it

    # These handlers apply until the daemon installs its own. Loading it takes a while, so they are set first.
    signal.signal(signal.SIGHUP, lambda number, frame: None)  # There is nothing to reload yet.
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Exit without a traceback.
    from gossipd.main import main as run_gossipd

    return run_gossipd()


if __name__ == "__main__":
    sys.exit(main())
