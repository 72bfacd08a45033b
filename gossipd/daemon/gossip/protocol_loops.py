"""The prober and the gossiper: the two subsystems that run the timers of the core, each in its own nursery."""

from __future__ import annotations

import trio

from gossipd.core.serf.blobs import bodies, outputs
from gossipd.core.services import labels
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.exchange import Dialer
from gossipd.daemon.net.sockets import Connect
from gossipd.daemon.tasks import open_tasks

# This many TCP pings may run at once. Probes need up to 17 and the diagnosis up to 70, so it cannot crowd them out.
TCP_PINGS_MAX = 128
# This many outgoing push/pulls may run at once.
SYNCS_MAX = 64
# The core starts no more fetches than this.
FETCHES_MAX = outputs.FETCHES_MAX + bodies.AWAITED_MAX + labels.FETCHES_MAX


async def run_prober(
    engine: Engine, connect: Connect, *, task_status: trio.TaskStatus[trio.CancelScope] = trio.TASK_STATUS_IGNORED
) -> None:
    """Probe members until cancelled: run the timers of the failure detector and of the diagnosis, and their TCP pings.

    `nursery.start` returns the scope that cancels the subsystem.
    """
    async with open_tasks(engine.guard) as tasks:
        with engine.dialing("ping", Dialer(engine, connect, tasks, TCP_PINGS_MAX).dial):
            tasks.start_loop(engine.run_timers, engine.node.prober)
            tasks.start_loop(engine.run_timers, engine.node.diagnosis)
            task_status.started(tasks.cancel_scope)
            await trio.sleep_forever()


async def run_gossiper(
    engine: Engine, connect: Connect, *, task_status: trio.TaskStatus[trio.CancelScope] = trio.TASK_STATUS_IGNORED
) -> None:
    """Gossip until cancelled: run the timers of the gossiper and of the Serf layer, their push/pulls and fetches.

    `nursery.start` returns the scope that cancels the subsystem.
    """
    async with open_tasks(engine.guard) as tasks:
        with (
            engine.dialing("sync", Dialer(engine, connect, tasks, SYNCS_MAX).dial),
            engine.dialing("fetch", Dialer(engine, connect, tasks, FETCHES_MAX).dial),
        ):
            tasks.start_loop(engine.run_timers, engine.node.gossiper)
            tasks.start_loop(engine.run_timers, engine.node.serf)
            task_status.started(tasks.cancel_scope)
            await trio.sleep_forever()
