"""The parts that `serf agent` replaces: log lines for events, joins at the start, signals, exit code."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Collection
from dataclasses import dataclass

from gossipd.config.schema import NEEDS_RESTART, Config
from gossipd.core.addresses import Address
from gossipd.core.events import Event
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.join import Joiner
from gossipd.daemon.gossip.seeds import Seeds
from gossipd.daemon.handlers.local_launcher import LocalLauncher
from gossipd.daemon.handlers.service_launcher import ServiceLauncher
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.log.member_events import log_member_event
from gossipd.daemon.settings import ConfigReloader
from gossipd.daemon.signals import run_signals
from gossipd.daemon.tasks import Tasks


@dataclass(slots=True)
class Running:
    """A daemon whose subsystems have started. `tasks` is for tasks that live as long as it does."""

    settings: ConfigReloader
    engine: Engine
    joiner: Joiner
    bound: Address  # of the gossip sockets
    tasks: Tasks

    @property
    def config(self) -> Config:
        """The settings in force."""
        return self.settings.config


class Frontend:
    """gossipd's own; `serf agent` has another one."""

    remembers = True
    """Keys and tags that clients change survive a restart, without files for them in the settings."""

    rpc_needs_key = True
    """TCP clients on other hosts are accepted only if the settings have a key."""

    fixed: Collection[tuple[str, str]] = NEEDS_RESTART
    """Settings that a reload leaves as they are."""

    def __init__(self, read: Callable[[], Config] | None = None) -> None:
        """`read` reads files and flags again. Raises ConfigError."""
        self.read = read

    def log_member_event(self, event: Event) -> None:
        """Log an event."""
        log_member_event(event)

    def begin(self, daemon: Running) -> None:
        """The subsystems run: join the cluster."""
        daemon.joiner.takes_own_address = False
        seeds = Seeds(daemon.engine, daemon.config.join, daemon.joiner.default_port)
        daemon.settings.on_change["join"] = lambda config: seeds.replace(config.join)
        daemon.tasks.start_loop(seeds.run)

    def launcher(self, rpc: str) -> LocalLauncher:
        """Who runs handlers: the packaged service has another one for them. `rpc`: the address for gossipctl."""
        path = os.environ.get("GOSSIPD_HANDLERS", "")
        return ServiceLauncher(path, rpc) if path else LocalLauncher(rpc)

    async def run_signals(self, engine: Engine, signals: AsyncIterator[int], settings: ConfigReloader) -> None:
        await run_signals(engine, signals, settings)

    def exit_code(self, life: Lifecycle) -> int:
        return life.exit_code
