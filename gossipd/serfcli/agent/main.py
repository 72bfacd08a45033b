"""The main function of `serf agent`: reads Serf's settings and runs the daemon with a frontend that imitates Serf."""

from __future__ import annotations

import gc
import logging
import signal
import sys

from gossipd.daemon.log.output import LogRing, change_level, install
from gossipd.daemon.settings.validation import validate
from gossipd.daemon.system.pid1 import fork_if_pid1
from gossipd.errors import GossipdError
from gossipd.serfcli.agent.console import Console
from gossipd.serfcli.agent.settings import read_agent_settings
from gossipd.serfcli.agent.syslog import SerfSyslogHandler
from gossipd.serfcli.flags import FlagError
from gossipd.serfcli.output import EXIT_FAILED, CommandFailed, print_err
from gossipd.serfcli.spec import command_usage

log = logging.getLogger("gossipd.agent")


def run_agent(argv: list[str]) -> int:
    """Run `serf agent` with the arguments `argv` until it stops, print any fatal error, and return the exit status."""
    gc.disable()  # Start-up creates little garbage, so collecting would only cost time.
    # Exit without a traceback on Ctrl-C, until the daemon installs its own handler.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # Serf prints its metrics on SIGUSR1. Ours are in `serf info`, so the signal does nothing.
    signal.signal(signal.SIGUSR1, lambda number, frame: None)
    # A client that closes its connection must not kill the agent.
    signal.signal(signal.SIGPIPE, signal.SIG_IGN)
    console = Console(sys.stdout.fileno())
    ring = install(console, logging.INFO)
    try:
        return _run_daemon(argv, console, ring)
    except FlagError as error:
        if str(error):
            print_err(str(error))
        console.print_message(command_usage("agent"))
    except GossipdError as error:
        console.print_message(str(error))
    return EXIT_FAILED


def _run_daemon(argv: list[str], console: Console, ring: LogRing) -> int:
    """Read and check the settings, and run the daemon until it stops. Return its exit status.

    Raises FlagError for an invalid flag, and another GossipdError if the agent cannot start.
    """
    settings = read_agent_settings(argv)
    if settings.syslog_facility:
        logging.getLogger("gossipd").addHandler(SerfSyslogHandler(settings.syslog_facility))
    change_level(settings.config.log.level)
    validate(settings.config)
    fork_if_pid1()
    console.print_message("Starting Serf agent...")
    for notice in settings.config.notices:
        log.warning("%s", notice)

    # These load trio, which takes 100 ms. An error in the settings should be reported without that delay.
    from gossipd.daemon import app
    from gossipd.serfcli.agent.frontend import SerfFrontend

    log.info("Serf agent starting")
    try:
        return app.start(settings.config, ring, SerfFrontend(argv, settings, console))
    except GossipdError as error:
        raise CommandFailed(f"Failed to start the Serf agent: {error}") from None
