"""What `mypy --strict` sees of the clients in a user's program."""

from __future__ import annotations

import inspect
import os
import re
import subprocess
import sys
from importlib.util import find_spec

import pytest

from gossipd.client import blocking, trio
from tests.support.paths import ROOT
from tests.support.require import need

pytestmark = pytest.mark.slow
EXPORTS = {"gossipd.client": blocking, "gossipd.client.trio": trio}

# In strict mode, an ignore without such an error is an error itself.
CALLS = """
from typing import assert_type
from gossipd.client import Answer, Event, Member
from MODULE import Client

async def use() -> None:
    async with Client("host:7373", timeout_s=1) as client:
        assert_type(await client.members(tags={"role": "web"}), list[Member])
        assert_type(await client.drain("web"), list[str])
        async for event in await client.events("user", watch=True):
            assert_type(event, Event)
            if previous := event.members[0].previous:
                assert_type(previous.get("tags"), dict[str, str] | None)
                previous["state"]  # type: ignore[typeddict-item]
        async for answer in await client.query("load", b"", nodes=["web1"]):
            assert_type(answer, Answer)
            answer.payload.decode()  # type: ignore[union-attr]
        await client.members(state="alive")  # type: ignore[call-arg]
        await client.send_event("deploy", "text")  # type: ignore[arg-type]
        await client.join("web1")  # type: ignore[arg-type]
        await client.drain(["web"])  # type: ignore[arg-type]
        (await client.health()).trouble  # type: ignore[attr-defined]
"""


@pytest.fixture(scope="module")
def mypy(tmp_path_factory):
    """Return a function that requires a program to pass, and returns mypy's output."""
    need(find_spec("mypy"), "the types of the clients: no mypy")
    directory = tmp_path_factory.mktemp("program")

    def check(program):
        command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "-c", program]
        environment = os.environ | {"MYPYPATH": str(ROOT)}
        done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return check


@pytest.mark.parametrize("module", EXPORTS)
def test_right_calls_are_accepted_and_wrong_ones_rejected(mypy, module):
    program = CALLS.replace("MODULE", module)
    mypy(re.sub("async |await ", "", program) if EXPORTS[module] is blocking else program)


@pytest.mark.parametrize("module", EXPORTS)
def test_no_method_or_field_has_the_type_any(mypy, module):
    program = f"import {module}\n"
    for name in EXPORTS[module].__all__:
        bases = [base for base in getattr(EXPORTS[module], name).__mro__ if base.__module__.startswith("gossipd")]
        keys = {key for base in bases for key in (*vars(base), *inspect.get_annotations(base))}
        keys.discard("take")  # It receives a map as the daemon has sent it.
        program += f"def use_{name}(it: {module}.{name}{'[str]' if name == 'Stream' else ''}) -> None:\n    pass\n"
        program += "".join(f"    reveal_type(it.{key})\n" for key in sorted(keys) if not key.startswith("_"))
    types = re.findall("Revealed type is (.*)", mypy(program).replace("Coroutine[Any, Any,", "Coroutine["))
    assert len(types) == program.count("reveal_type") and [text for text in types if "Any" in text] == []
