"""Signal handling: by default SIGINT leaves the cluster, SIGTERM stops the daemon and SIGHUP reloads the settings."""

from __future__ import annotations

import logging
import signal
from collections.abc import AsyncIterator

from gossipd.config.daemon_settings import LeaveSection
from gossipd.core.commands import Leave
from gossipd.daemon.engine import Engine
from gossipd.daemon.settings.reload import Reloader
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.system.machine_shutdown import is_shutting_down, shutdown_began_at, stop_kind
from gossipd.errors import CommandError
from gossipd.model.members.stops import StopKind

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

log = logging.getLogger("gossipd.signals")


async def run_signals(engine: Engine, signals: AsyncIterator[int], settings: Settings, reloader: Reloader) -> None:
    """Handle signals until cancelled. SIGHUP is ignored once the daemon is shutting down."""
    async for number in signals:
        if number != signal.SIGHUP:
            on_signal(engine, signal.Signals(number), settings.config.leave)
        elif not engine.life.end_requested.is_set():
            reloader.start_reload()


def on_signal(engine: Engine, number: signal.Signals, leave: LeaveSection, returns: bool = True) -> None:
    """Leave the cluster or stop, as `leave` configures for SIGINT or SIGTERM. A second signal stops immediately.

    If `returns` is True, a node that leaves rejoins its cluster at the next start.
    """
    life = engine.life
    if life.end_requested.is_set():
        log.warning("%s during shutdown: stopping at once", number.name)
        life.stop()
        return
    if is_shutting_down():
        for listener in life.shutdown_listeners:
            listener(shutdown_began_at())
    if signal_means_leave(number, leave):
        kind = stop_kind() if returns else StopKind.NONE
        until = " until the next start" if returns else ""
        log.info("%s: leaving the cluster%s%s", number.name, until, f" stop={kind}" if kind else "")
        _leave_and_log(engine, Leave(returns, kind, leave.reboot_timeout_s))
    else:
        log.info(
            "%s: stopping without leaving; other members will mark this node failed unless it returns soon", number.name
        )
        engine.stop()


def signal_means_leave(number: int, leave: LeaveSection) -> bool:
    """Return True if this signal, SIGINT or SIGTERM, makes the node leave the cluster before it stops."""
    return leave.on_interrupt if number == signal.SIGINT else leave.on_terminate


def _leave_and_log(engine: Engine, command: Leave) -> None:
    """Start a graceful leave and log its error, if any. If the leave cannot start, stop the daemon."""

    def done(result: object, error: str) -> None:
        if error:
            log.error("leaving failed error=%r", error)

    try:
        engine.leave(done, command)
    except CommandError as error:
        log.error("cannot leave error=%r", error.full)
        engine.life.stop()
