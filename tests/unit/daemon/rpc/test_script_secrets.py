"""Scripts and their output reach only administrators. The whole daemon runs in this process, on loopback."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.client.trio import Client, ClientError
from gossipd.config.loader import load
from gossipd.daemon.rpc_permissions import Permission, Permissions
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.test_app import a_config, running

FAILS = ": in-script; printf in-%s output; exit 3"
SETTINGS = {
    "alert": f'[[handler]]\non = ["trouble"]\nrun = "{FAILS}"',
    "check": f'[[service]]\nname = "web"\nport = 80\nrun = "{FAILS}"',
    "seeds": '[join]\nseeds = ["exec:/bin/true in-script; printf 127.0.0.1:in-%s output", "exec:/bin/true in-script"]',
}


async def everything(client):
    """Return the troubles, and the text of all replies that describe the daemon."""
    troubles = (await client.health()).troubles
    records = [*troubles, *(await client.check()).troubles, *await client.members()]
    return troubles, repr([*map(vars, records), await client.stats()])


@pytest.mark.parametrize("kind", SETTINGS)
@in_real_time
async def test_other_users_see_that_a_script_fails_but_neither_its_text_nor_its_output(tmp_path, monkeypatch, kind):
    (tmp_path / "a.toml").write_text(SETTINGS[kind])
    read = load([str(tmp_path / "a.toml")])
    config = replace(a_config(tmp_path), handlers=read.handlers, services=read.services, join=read.join)
    async with running(config) as outcome, Client(config.rpc.socket) as admin:
        await admin.stats()
        if kind == "alert":
            await admin.test_alert()
        health = outcome.daemon.health
        await until(lambda: "in-output" in repr(health.troubles()))
        all_troubles, text = await everything(admin)
        assert "in-output" in text
        all_stats = await admin.stats()

        for permission in Permission.READ, Permission.EVENT:
            monkeypatch.setattr(Permissions, "granted_to", lambda self, peer, granted=permission: granted)
            async with Client(config.rpc.socket) as user:
                troubles, text = await everything(user)
                text += health.status_line() + repr([trouble.reason for trouble in health.shared_troubles()])
                assert "in-output" not in text and "in-script" not in text
                assert [trouble.cause for trouble in troubles] == [trouble.cause for trouble in all_troubles]
                assert "sudo gossipctl status" in troubles[0].advice
                stats = await user.stats()
                for section in "event_handlers", "seeds", "pending_seeds":
                    assert len(stats.get(section, ())) == len(all_stats.get(section, ()))
                for request in user.test_alert, user.settings:
                    with pytest.raises(ClientError, match="may not"):
                        await request()
        outcome.daemon.engine.stop()
