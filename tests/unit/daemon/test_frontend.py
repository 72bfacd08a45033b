"""The behaviour in which gossipd differs from `serf agent`."""

from __future__ import annotations

from gossipd.config.schema import Config
from gossipd.daemon.frontend import Frontend
from gossipd.daemon.handlers.dispatch.service_launcher import ServiceLauncher
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from tests.support.virtual import in_virtual_time


@in_virtual_time
async def test_handlers_run_in_the_handler_service_if_the_unit_names_its_socket(monkeypatch, tmp_path):
    for path, kind in ((str(tmp_path / "handlers.sock"), ServiceLauncher), ("", LocalLauncher)):
        monkeypatch.setenv("GOSSIPD_HANDLERS", path)
        assert isinstance(Frontend(Config).launcher(str(tmp_path / "rpc.sock")), kind)
