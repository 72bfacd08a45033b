"""Results are true where handlers with different signers receive the same query."""

from __future__ import annotations

import pytest

from gossipd.model.commands.command_list import LIST_PAYLOAD, decode_list
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.signatures.test_cancel import CANCEL, ID, start
from tests.unit.daemon.handlers.signing import EVAL, a_key, handler_table

pytestmark = pytest.mark.slow

GUEST = f"guest=1; {EVAL}"


@pytest.fixture(params=[1, -1], ids=["guests last", "guests first"])
def configure(machine, request):
    """Return a function that adds a handler for the guest bob to that of alice. carl may use both."""
    guests = machine.directory / "guests"
    machine.write(machine.signers, a_key().line + a_key("carl").line)
    machine.write(guests, a_key("bob").line + a_key("carl").line)

    def configure(run=GUEST, on="query:exec", is_signed=True):
        second = handler_table(run, on, **({"signers": guests} if is_signed else {}))
        machine.configure(*[handler_table(signers=machine.signers), second][:: request.param])

    return configure


async def ask(daemon, signer, payload):
    return await daemon.ask(payload, a_key(signer).sign(payload))


@in_real_time
async def test_the_result_comes_from_the_handlers_that_accept_the_signer(machine, configure, with_service):
    configure()
    async with machine.daemon(with_service) as daemon:
        token = daemon.send(b"echo $guest\n", a_key("bob").sign(b"echo $guest\n"))
        assert await daemon.result(token) == (0, "1\n")
        assert daemon.report(token).other_outputs == []  # One of them would replace a long output.
        assert await ask(daemon, "alice", b"exit 3\n") == (3, "")
        status, output = await ask(daemon, "carl", b"exit $guest\n")
        assert status == 1 and "has succeeded" in output
        assert "expired" in await daemon.refusal(b"true\n", a_key().sign(b"true\n", age_s=5000))


@pytest.mark.parametrize(("signer", "is_signed"), [("alice", True), ("carl", True), ("alice", False)])
@in_real_time
async def test_a_command_is_listed_and_cancelled(machine, configure, with_service, signer, is_signed):
    configure(is_signed=is_signed)
    async with machine.daemon(with_service) as daemon:
        token = await start(daemon, b'[ "$guest" ] && exit; echo; exec sleep 50\n')
        status, output = await ask(daemon, signer, LIST_PAYLOAD)
        assert status == 0 and [command.run_id for command in decode_list(output.encode())] == [ID]
        assert (await ask(daemon, "bob", CANCEL))[0] != 0
        assert await ask(daemon, signer, CANCEL) == (0, "cancelled\n")
        assert (await daemon.result(token))[0] == -15


@in_real_time
async def test_a_command_is_not_cancelled_while_one_of_its_runs_is_left(machine, configure):
    configure()
    script = f": >{machine.directory}/runs$guest; exec sleep 50\n".encode()
    async with machine.daemon(False) as daemon:
        daemon.send(script, a_key("carl").sign(script, nonce=ID))
        await until(lambda: len([*machine.directory.glob("runs*")]) == 2)
        assert (await ask(daemon, "bob", CANCEL))[0] == 1
        assert await ask(daemon, "alice", CANCEL) == (0, "cancelled\n")


@pytest.mark.parametrize(("on", "is_signed"), [("query", True), ("query:exec", False)])
@in_real_time
async def test_a_handler_that_logs_queries_hides_no_refusal(machine, configure, on, is_signed):
    configure("cat >/dev/null", on, is_signed)
    async with machine.daemon(False) as daemon:
        await daemon.refusal(b"true\n", a_key("bob").sign(b"true\n"))
        assert await ask(daemon, "alice", b"true\n") == (0, "")
