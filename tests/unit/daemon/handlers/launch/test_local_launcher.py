"""When the local launcher loads the verifier. The tests of signatures cover its use."""

from __future__ import annotations

import pytest

from gossipd.daemon.handlers.launch import local_launcher
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.signatures.claim import CannotVerify
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.handlers.support import table


@pytest.mark.parametrize("error", [ImportError("upgraded"), OSError("no thread")])
@in_virtual_time
async def test_a_verifier_that_cannot_be_loaded_fails_no_reload_and_is_tried_again(monkeypatch, error):
    async def fail(*arguments):
        raise error

    monkeypatch.setattr(local_launcher, "in_thread", fail)
    launcher = LocalLauncher()
    launcher.validate(table("x", signers="/keys"))
    await launcher.accept_settings()
    with pytest.raises(CannotVerify, match=f"cannot load the code that verifies signatures: {error}"):
        await launcher.load_verifier()
    monkeypatch.setattr(local_launcher, "in_thread", call_without_thread)
    assert await launcher.load_verifier() is await launcher.load_verifier()


@in_virtual_time
async def test_settings_without_signers_load_no_verifier(monkeypatch):
    monkeypatch.setattr(local_launcher, "in_thread", lambda *arguments: pytest.fail("the verifier was loaded"))
    launcher = LocalLauncher()
    launcher.validate(table("x"))
    await launcher.accept_settings()
