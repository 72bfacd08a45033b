"""When the checks of the services begin and end."""

from __future__ import annotations

import errno

import trio

from gossipd.config.schema import Config
from gossipd.daemon.services import supervisor
from gossipd.daemon.services.sources import Sources
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.tasks import open_tasks
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.services.test_checker import WEB, Machine


@in_virtual_time
async def test_checks_begin_with_the_first_service_follow_reloads_and_end_with_the_daemon(monkeypatch):
    monkeypatch.setattr(supervisor, "import_in_thread", lambda name: trio.lowlevel.checkpoint())
    machine, settings = Machine([WEB]), Settings(Config(), dict)
    machine.error = errno.ECONNREFUSED
    engine = machine.engine
    engine.start()
    async with open_tasks(engine.guard) as tasks:
        checks = supervisor.CheckSupervisor(engine, settings, Sources(Config(), "", 0.0), machine.connect, None, tasks)

        def reload(*services):
            settings.replace(Config(services=services), Config(services=services))
            checks.update()

        reload()
        assert (len(tasks), checks.explanations()) == (0, {})
        reload(WEB)
        reload(WEB)
        await trio.sleep(0.5)
        assert (len(tasks), machine.checks, list(checks.explanations())) == (1, [0.0], ["web"])
        reload()
        await trio.sleep(5.0)
        reload(WEB)
        await trio.sleep(0.25)
        engine.life.stop()
        await trio.sleep(5.0)
        assert (len(tasks), machine.checks, checks.explanations()) == (0, [0.0, 5.5], {})
    assert "internal error" not in engine.counters
