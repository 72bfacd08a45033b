"""gossipd: read the settings, set up the log, run."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr
from functools import partial
from io import StringIO

from gossipd.config.flags import Arguments, parse
from gossipd.config.schema import Config
from gossipd.daemon.check import read_settings, report
from gossipd.daemon.system.pid1 import fork_if_pid1
from gossipd.errors import ConfigError, GossipdError

EXIT_OK, EXIT_FAILED = 0, 1
EXIT_CONFIG = 78  # sysexits.h; service managers are told not to try again


def main(argv: Sequence[str] | None = None) -> int:
    """The exit code: 0 after a graceful leave, 78 for bad settings, 2 for bad flags (SystemExit), else 1."""
    open_standard_files()
    gc.disable()  # start-up makes no garbage worth looking for, and looking costs 3 ms
    try:
        arguments = parse_flags(sys.argv[1:] if argv is None else argv)
        if arguments.check_only:
            report(arguments)
            return EXIT_OK
        return run(partial(read_settings, arguments.paths, arguments.flags))
    except ConfigError as error:
        print_fatal(f"gossipd: {error}")
        return EXIT_CONFIG
    except GossipdError as error:
        print_fatal(f"gossipd: {error}")
        return EXIT_FAILED
    except Exception:  # a defect, or a package that is missing
        from traceback import format_exc

        print_fatal(format_exc())
        return EXIT_FAILED


def parse_flags(argv: Sequence[str]) -> Arguments:
    """As `parse`, but an error is printed like other fatal ones."""
    try:
        with redirect_stderr(StringIO()) as error:
            return parse(argv)
    finally:
        if error.getvalue():
            print_fatal(error.getvalue())


def print_fatal(text: str) -> None:
    """Write to stderr. If that is the journal, mark each line as an error: by default it would count as `info`."""
    from gossipd.daemon.log.output import stderr_is_journal

    prefix = "<3>" if stderr_is_journal() else ""
    print("\n".join(prefix + line for line in text.rstrip("\n").split("\n")), file=sys.stderr)


def open_standard_files() -> None:
    """Open /dev/null for each missing standard file: otherwise the next opened files would get their numbers."""
    while (number := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(number, True)
    os.close(number)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def run(read: Callable[[], Config]) -> int:
    """`read` reads the settings, now and for each reload."""
    config = read()
    fork_if_pid1()

    import logging

    from gossipd.daemon import app
    from gossipd.daemon.frontend import Frontend
    from gossipd.daemon.log import output as logs

    ring = logs.set_up(config.log.level, config.log.format)
    for notice in config.notices:
        logging.getLogger("gossipd.settings").warning("%s", notice)
    return app.start(config, ring, Frontend(read))


if __name__ == "__main__":
    sys.exit(main())
