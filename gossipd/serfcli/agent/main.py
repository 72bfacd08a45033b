"""serf agent: reads Serf's settings and runs the daemon with its own frontend."""

from __future__ import annotations

import gc
import logging
import signal
import sys

from gossipd.daemon.log.output import LogRing, change_level, install
from gossipd.daemon.system.pid1 import fork_if_pid1
from gossipd.daemon.validation import validate
from gossipd.errors import GossipdError
from gossipd.serfcli.agent.console import Console
from gossipd.serfcli.agent.settings import read
from gossipd.serfcli.agent.syslog import Syslog
from gossipd.serfcli.flags import FlagError
from gossipd.serfcli.output import EXIT_FAILED, Failed, complain
from gossipd.serfcli.spec import usage

log = logging.getLogger("gossipd.agent")


def run_agent(argv: list[str]) -> int:
    """The exit code."""
    gc.disable()  # the start makes no garbage worth collecting
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # ends the program without a traceback, until the daemon runs
    signal.signal(signal.SIGUSR1, lambda number, frame: None)  # Serf prints gauges; `serf info` has ours
    signal.signal(signal.SIGPIPE, signal.SIG_IGN)  # clients may close their connection at any time
    console = Console(sys.stdout.fileno())
    ring = install(console, logging.INFO)
    try:
        return _run(argv, console, ring)
    except FlagError as error:
        if str(error):
            complain(str(error))
        console.say(usage("agent"))
    except GossipdError as error:
        console.say(str(error))
    return EXIT_FAILED


def _run(argv: list[str], console: Console, ring: LogRing) -> int:
    settings = read(argv)
    if settings.syslog_facility:
        logging.getLogger("gossipd").addHandler(Syslog(settings.syslog_facility))
    change_level(settings.config.log.level)
    validate(settings.config)
    fork_if_pid1()
    console.say("Starting Serf agent...")
    for notice in settings.config.notices:
        log.warning("%s", notice)

    # trio takes 100 ms, which invalid settings need not wait for
    from gossipd.daemon import app
    from gossipd.serfcli.agent.frontend import SerfFrontend

    log.info("Serf agent starting")
    try:
        return app.start(settings.config, ring, SerfFrontend(argv, settings, console))
    except GossipdError as error:
        raise Failed(f"Failed to start the Serf agent: {error}") from None
