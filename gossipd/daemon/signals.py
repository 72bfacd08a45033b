"""Signals: SIGINT leaves the cluster, SIGTERM stops, SIGHUP reloads the settings."""

from __future__ import annotations

import logging
import signal
from collections.abc import AsyncIterator

from gossipd.config.schema import LeaveSection
from gossipd.daemon.engine import Engine
from gossipd.daemon.settings import ConfigReloader
from gossipd.daemon.tasks import open_tasks
from gossipd.errors import CommandError

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

log = logging.getLogger("gossipd.signals")


async def run_signals(engine: Engine, signals: AsyncIterator[int], settings: ConfigReloader) -> None:
    """INT leaves, TERM stops, unless configured otherwise, HUP reloads; a second signal stops at once."""
    async with open_tasks(engine.guard) as tasks:
        async for number in signals:
            if number == signal.SIGHUP:
                if not engine.life.end_requested.is_set():
                    tasks.start(settings.serve)
            else:
                on_signal(engine, signal.Signals(number), settings.config.leave)


def on_signal(engine: Engine, number: signal.Signals, leave: LeaveSection, returns: bool = True) -> None:
    """`returns`: after a leave, too, the next start brings the node back to its cluster."""
    life = engine.life
    if life.end_requested.is_set():
        log.warning("%s during shutdown: stopping at once", number.name)
        life.stop()
    elif signal_means_leave(number, leave):
        log.info("%s: leaving the cluster%s", number.name, " until the next start" if returns else "")
        leave_and_log(engine, returns)
    else:
        log.info("%s: stopping without leaving; other members see this node fail unless it is soon back", number.name)
        engine.stop()


def signal_means_leave(number: int, leave: LeaveSection) -> bool:
    """Whether SIGINT or SIGTERM makes the node leave before it stops."""
    return leave.on_interrupt if number == signal.SIGINT else leave.on_terminate


def leave_and_log(engine: Engine, returns: bool) -> None:
    def done(result: object, error: str) -> None:
        if error:
            log.error("leaving failed error=%r", error)

    try:
        engine.leave(done, returns)
    except CommandError as error:
        log.error("cannot leave error=%r", error.full)
        engine.life.stop()
