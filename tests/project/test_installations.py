"""What pip installs from a wheel, a source archive or a git URL works without the checkout."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys

import pytest

from tests.project.test_packaging import BUILT_VERSION, PLAIN, build, make_clone, make_venv
from tests.support.processes import Lab, wait_until_all_alive
from tests.support.slow import sized

pytestmark = pytest.mark.slow

# mypy must report exactly the errors that the comments name.
PROGRAM = """\
from gossipd.client import trio as trioclient
from gossipd.client import Client, ClientError, Member
from gossipd.client.commands import run_command
from gossipd.client.trio import Client as TrioClient
from gossipd.core.addresses import pack_ip

with Client(timeout_s=2.0) as client:
    try:
        members: list[Member] = client.members(status="alive", tags={"role": "web"})
    except ClientError:
        client.join(7946)  # arg-type
    client.members(state="alive")  # call-arg
    client.members()[0].hostname  # attr-defined
    port: str = client.members()[0].port  # assignment
    run_command()  # call-arg
    pack_ip(1)  # arg-type

async def main() -> None:
    async with TrioClient() as client:
        name: str = (await client.members())[0].name
        await client.join(7946)  # arg-type
        client.members()[0]  # index
    async with trioclient.Client() as other:
        await other.member_list()  # attr-defined
"""


def run(*words, cwd="/", status=0):
    environment = {name: value for name, value in PLAIN.items() if name != "PYTHONPATH"}
    done = subprocess.run(words, cwd=cwd, env=environment, capture_output=True, text=True)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout


def install(kind, directory):
    """Install gossipd into a new virtual environment, which borrows the dependencies. Return its `bin` directory."""
    clone = make_clone(directory / "clone")
    source = f"git+file://localhost{clone}" if kind == "git" else build(clone, kind)
    python = make_venv(directory / "venv")
    (packages,) = directory.glob("venv/lib/python*/site-packages")
    (packages / "borrowed.pth").write_text("".join(f"{path}\n" for path in sys.path if path.endswith("-packages")))
    offline = ["--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir"]
    run(python, "-m", "pip", "install", "--ignore-installed", *offline, source)
    shutil.rmtree(clone)
    return python.parent


@pytest.mark.parametrize("kind", sized(["sdist"], ["wheel", "sdist", "git"]))
def test_an_installation_runs_a_cluster(kind, tmp_path):
    programs = install(kind, tmp_path)
    assert run(programs / "gossipd", "--version") == f"gossipd {BUILT_VERSION}\n"
    assert len(list(tmp_path.glob("venv/lib/*/site-packages/gossipd/py.typed"))) == 1
    with Lab() as lab:
        one, two = lab.gossipd("one"), lab.gossipd("two")
        for agent in (one, two):
            agent.process = lab.spawn(
                agent.name, ["env", "-uPYTHONPATH", str(programs / "gossipd"), *agent.argv([])[3:]]
            )
            agent.ready()
        gossipctl = (programs / "gossipctl", "--rpc-socket", one.socket)
        run(*gossipctl, "join", two.gossip)
        wait_until_all_alive(one, two)
        assert run(*gossipctl, "members", "-o", "name").split() == ["one", "two"]
        assert BUILT_VERSION in run(*gossipctl, "info", "-o", "json")


def test_mypy_finds_the_wrong_calls_in_a_users_program(tmp_path):
    programs = install("wheel", tmp_path)
    (tmp_path / "program.py").write_text(PROGRAM)
    output = run(programs / "python", "-m", "mypy", "--strict", "program.py", cwd=tmp_path, status=1)
    found = re.findall(r"^program.py:(\d+): error: .*\[([\w-]+)\]$", output, re.MULTILINE)
    lines = enumerate(PROGRAM.splitlines(), 1)
    assert found == [(str(number), line.partition("# ")[2]) for number, line in lines if "#" in line], output
