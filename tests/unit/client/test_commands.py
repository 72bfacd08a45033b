"""`run_command`, against a cluster in virtual time."""

from __future__ import annotations

import re

import pytest

from gossipd.client import ClientError, commands
from gossipd.client.commands import run_command
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX
from gossipd.model.signatures.statement import run_id_of
from tests.support.pages import text_of
from tests.support.ssh_keys import make_home
from tests.support.virtual_cluster import install_cluster


@pytest.fixture
def cluster(monkeypatch, tmp_path, keys):
    make_home(tmp_path, monkeypatch, keys)
    cluster = install_cluster(monkeypatch)
    monkeypatch.setattr(commands, "Client", lambda address, auth_key: cluster.connect())
    return cluster


def test_the_example_in_the_manual_prints_the_members_that_have_not_succeeded(cluster, capsys):
    cluster.machines["web2"].outcome = "failed"
    exec(re.findall(r"```python\n(.*?)```", text_of("reference/gossipd-exec.7.md"), re.S)[0])
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[:2] for line in lines if line] == [["web2", "failed"], ["web3", "not_asked"]]


def test_all_batches_have_one_id_although_the_signature_is_renewed(cluster):
    results = run_command("true", nodes=iter(["web1", "web2", "gone"]), batch="50%", pause_s=3600)
    assert {name: result.state for name, result in results.items()} == {"gone": "not_alive", "web1": "ok", "web2": "ok"}
    first, second = {sent.signature for sent in cluster.sent}
    assert run_id_of(first) == run_id_of(second) == results["web1"].run_id != run_command("true")["web1"].run_id


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"nodes": []}, ValueError),
        ({"exclude": "wbe2"}, ValueError),
        ({"tags": {"role": ".*"}}, ValueError),
        ({"tags": {"role": ""}}, ValueError),
        ({"tags": {"role": "("}}, ValueError),
        ({"batch": 0}, ValueError),
        ({"batch": 1, "pause_s": "1s"}, ValueError),
        ({"timeout_s": -1}, ValueError),
        ({"wait_s": 5}, ValueError),
        ({"command": "true\r\n"}, ValueError),
        ({"command": ["ls", "-l"]}, ValueError),
        ({"input": bytes(INPUT_BYTES_MAX + 1)}, ValueError),
        ({"nodes": ""}, ClientError),
        ({"key": "/missing"}, ClientError),
    ],
)
def test_a_mistake_raises_an_error_and_sends_nothing(cluster, arguments, error):
    with pytest.raises(error):
        run_command(**{"command": "true"} | arguments)
    assert not cluster.sent


def test_any_pattern_is_accepted_if_the_selected_members_have_the_tag(cluster):
    assert list(run_command("true", tags={"role": ".*"}, exclude=["lb"])) == ["web1", "web2", "web3"]
