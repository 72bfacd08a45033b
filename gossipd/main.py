"""The main function of gossipd: parses the command line, reads the settings, sets up logging and starts the daemon."""

from __future__ import annotations

import gc
import logging
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr
from functools import partial
from io import StringIO
from traceback import format_exc

from gossipd.config.flags import Arguments, parse
from gossipd.config.schema import Config
from gossipd.daemon.log import output as logs
from gossipd.daemon.settings.warnings import read_settings
from gossipd.daemon.system.pid1 import fork_if_pid1
from gossipd.errors import ConfigError, GossipdError

EXIT_OK = 0
EXIT_FAILED = 1
EXIT_CONFIG = 78
"""EX_CONFIG from sysexits.h. The systemd unit does not restart the daemon after this status."""
_JOURNAL_ERROR_PREFIX = "<3>"
"""Gives a line on stderr the priority "error" in the journal, whose default is "info"."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run gossipd with the arguments `argv` (by default `sys.argv[1:]`) and return its exit status.

    The status is 0 after a normal stop or a successful --check, 78 for invalid settings, 3 after a lost name conflict,
    and 1 for other failures. Invalid flags raise SystemExit(2).
    """
    open_standard_files()
    gc.disable()  # Start-up creates little garbage, and collecting it would take 3 ms.
    try:
        arguments = parse_flags(sys.argv[1:] if argv is None else argv)
        if arguments.check_only:
            from gossipd.config_check.command import run_check  # A running daemon does not need it.

            run_check(arguments)
            return EXIT_OK
        return run_daemon(partial(read_settings, arguments.paths, arguments.flags))
    except GossipdError as error:
        print_fatal(f"gossipd: {error}")
        return EXIT_CONFIG if isinstance(error, ConfigError) else EXIT_FAILED
    except Exception:  # This is a bug or a missing package.
        print_fatal(format_exc())
        return EXIT_FAILED


def parse_flags(argv: Sequence[str]) -> Arguments:
    """Parse the command line, passing argparse's error output through `print_fatal`. May raise SystemExit."""
    try:
        with redirect_stderr(StringIO()) as captured:
            return parse(argv)
    finally:
        if captured.getvalue():
            print_fatal(captured.getvalue())


def print_fatal(text: str) -> None:
    """Print an error message to stderr. If stderr is the journal, mark each line as an error."""
    prefix = _JOURNAL_ERROR_PREFIX if logs.stderr_is_journal() else ""
    print("\n".join(prefix + line for line in text.rstrip("\n").split("\n")), file=sys.stderr)


def open_standard_files() -> None:
    """Open /dev/null in place of stdin, stdout or stderr if they are closed.

    Otherwise the next files that the daemon opens would get the descriptors 0 to 2.
    """
    while (fd := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(fd, True)
    os.close(fd)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def run_daemon(read_config: Callable[[], Config]) -> int:
    """Run the daemon until it stops, and return its exit status. `read_config` is called now and on each reload."""
    config = read_config()
    fork_if_pid1()

    # These load trio, which takes 100 ms. Neither --check nor a start with invalid settings should wait for that.
    from gossipd.daemon import app
    from gossipd.daemon.frontend import Frontend

    ring = logs.set_up(config.log.level, config.log.format)
    for notice in config.notices:
        logging.getLogger("gossipd.settings").warning("%s", notice)
    return app.start(config, ring, Frontend(read_config))


if __name__ == "__main__":
    sys.exit(main())
