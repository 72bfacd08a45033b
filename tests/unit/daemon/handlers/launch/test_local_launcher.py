"""What the local launcher refuses, and when it starts scripts and loads the verifier, whose use other tests cover."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from gossipd.daemon.handlers.launch import local_launcher
from gossipd.daemon.handlers.launch.environment import SIGNER_VARIABLE
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.plug_in import NAME_VARIABLE
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.signatures.claim import CannotVerify, Claim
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


@in_virtual_time
async def test_a_variable_that_no_environment_can_hold_is_an_error_of_that_run():
    with pytest.raises(HandlerError, match="null byte"):
        await LocalLauncher().start(table("true"), {b"SERF_EVENT": b"a\0b"}, b"")


@pytest.mark.parametrize("for_service", [False, True])
@in_virtual_time
async def test_only_the_handler_service_distrusts_signers_that_another_user_owns(machine, monkeypatch, for_service):
    monkeypatch.setattr(local_launcher, "in_thread", call_without_thread)
    machine.not_roots.add(machine.signers)
    launcher = LocalLauncher(for_service=True) if for_service else LocalLauncher()
    await launcher.load_verifier()
    with pytest.raises(HandlerError, match="users other than root") if for_service else nullcontext():
        launcher.validate(table("x", signers=str(machine.signers)))


class Iterations(trio.abc.Instrument):
    """Counts the iterations of the event loop, each of which reads the waiting packets."""

    count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1


@in_virtual_time
async def test_scripts_that_are_due_together_start_in_order_and_in_separate_iterations_of_the_loop(monkeypatch) -> None:
    iterations = Iterations()
    trio.lowlevel.add_instrument(iterations)
    requested: list[str] = []
    started_in: dict[str, int] = {}

    def start_process(script: str, *arguments: object, **options: object) -> SimpleNamespace:
        started_in[script] = iterations.count
        return SimpleNamespace(finish=None)

    async def admit(*arguments: object) -> dict[bytes, bytes]:
        return {SIGNER_VARIABLE: b"ann"}

    async def load_verifier() -> SimpleNamespace:
        return SimpleNamespace(admit=admit)

    async def start(script: str, variables: dict[bytes, bytes], signers: str) -> None:
        requested.append(script)
        await launcher.start(table(script, signers=signers), variables, b"", claim=Claim(b"", "me", "", {}, ()))

    launcher = LocalLauncher()
    monkeypatch.setattr(launcher, "load_verifier", load_verifier)
    monkeypatch.setattr(local_launcher, "ScriptProcess", start_process)
    monkeypatch.setattr(local_launcher, "PlugInProcess", start_process)
    async with trio.open_nursery() as nursery:
        for number in range(10):
            nursery.start_soon(start, f"handler {number}", {}, "")
            nursery.start_soon(start, f"check {number}", {NAME_VARIABLE: b"disks"}, "")
            nursery.start_soon(start, f"signed {number}", {}, "/keys")
    assert [*started_in] == requested
    assert len(set(started_in.values())) == 30
