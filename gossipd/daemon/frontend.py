"""The points in which `gossipd` and `serf agent` differ: event log lines, initial joins, signals and exit status."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Collection

from gossipd.config.schema import NEEDS_RESTART, Config
from gossipd.core.events import Event
from gossipd.daemon.handlers.dispatch.service_launcher import ServiceLauncher
from gossipd.daemon.handlers.launch.launcher import Launcher
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.log.member_events import log_member_event
from gossipd.daemon.rpc.backend import Backend
from gossipd.daemon.signals import run_signals


class Frontend:
    """The behaviour of `gossipd`. `serf agent` overrides it in a subclass."""

    keeps_state = True
    """If True, keys and tags that clients change survive a restart, even if the settings name no files for them."""

    rpc_needs_key = True
    """If True, RPC clients on other hosts are accepted only if the settings have an RPC key."""

    needs_all_sockets = False
    """If True, the start fails if the TCP address for RPC cannot be bound."""

    accepts_own_address = False
    """If True, a join by gossipctl that reaches only this node counts as a success."""

    logs_known_members = False
    """If True, the members that are found again after a restart are logged as joins."""

    restart_only: Collection[tuple[str, str]] = NEEDS_RESTART
    """A reload does not change these settings."""

    def __init__(self, read: Callable[[], Config]) -> None:
        """`read` reads the settings files and flags again for a reload, and may raise ConfigError."""
        self.read = read

    def log_event(self, event: Event) -> None:
        """Write the log lines for an event."""
        log_member_event(event)

    def on_started(self, daemon: Backend) -> None:
        """Start joining the cluster. This is called once all subsystems are running."""
        daemon.tasks.start_loop(daemon.seeds.run)

    def launcher(self, rpc_address: str, side_path: str = "") -> Launcher:
        """Return the launcher for handlers: the handler service if the unit names its socket, otherwise this process.

        Handlers receive `rpc_address` in their environment, so that they can run gossipctl.
        """
        path = os.environ.get("GOSSIPD_HANDLERS", "")
        return ServiceLauncher(path, rpc_address) if path else LocalLauncher(rpc_address, side_path)

    async def run_signals(self, daemon: Backend, signals: AsyncIterator[int]) -> None:
        """Handle signals until cancelled."""
        await run_signals(daemon.engine, signals, daemon.settings, daemon.reloader)

    def exit_code(self, life: Lifecycle) -> int:
        """Return the exit status of a daemon that has stopped."""
        return life.exit_code
