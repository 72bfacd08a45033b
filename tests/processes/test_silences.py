"""`gossipctl silence` with real daemons."""

from __future__ import annotations

import json

import pytest

from tests.support.jsondocs import schema_problems

pytestmark = pytest.mark.slow

REASON = "<b>new</b> \x1b[31mdisk"
ADD = ("silence", "add", "--for", "2h", "--reason", REASON)


def document(agent, schema, *words, status=0):
    code, output, errors = agent.ctl(*words, "--json")
    assert code == status, errors
    assert schema_problems(json.loads(output), schema) == []
    return json.loads(output)


def test_a_silence_is_saved_shown_and_ended_from_another_member(lab, tmp_path):
    first = lab.gossipd("web1", settings={"snapshot": {"path": str(tmp_path / "snapshot")}})
    second = lab.gossipd("web2")
    lab.start_cluster(first, second)
    added = document(first, "SILENCE-CHANGE", *ADD, "--node", "web2")
    id = added["silence"]["id"]
    assert (added["confirmed"], added["saved"]) == (["web1", "web2"], True)
    (shown,) = document(second, "STATUS", "status", "--wait", "20s")["silences"]
    assert (shown["id"], shown["member"], shown["service"], shown["reason"]) == (id, "web2", None, REASON)
    second.ctl("web", "--write", str(tmp_path / "page"))
    for text in second.ctl("status")[1], second.ctl("silence")[1], (tmp_path / "page").read_text():
        assert id in text and "\x1b" not in text

    first.kill()
    second.kill()
    lab.start_cluster(first, second)
    assert [one["id"] for one in document(second, "SILENCES", "silence")["silences"]] == [id]
    assert not document(second, "SILENCE-CHANGE", "silence", "end", id)["saved"]
    assert document(first, "SILENCES", "silence")["silences"] == []
    assert first.ctl("silence", "end", "unknown")[0] == 1


def test_an_unknown_name_needs_force(lab):
    agent = lab.gossipd("web1", tags={"service:shop": "80"})
    agent.start()
    for option, typo, meant in ("--node", "wbe1", "'web1'"), ("--service", "shpo", "'shop'"):
        code, _, errors = agent.ctl(*ADD, option, typo)
        assert code == 3 and meant in errors
        assert agent.ctl(*ADD, option, typo, "--force")[0] == 0
    assert [agent.ctl(*ADD, "--node", name, "--force")[0] for name in ("web[1-2]", "web*")] == [3, 3]


def test_a_member_that_ignores_silences_is_named(lab):
    agent, serf = lab.gossipd("web1"), lab.serf("old")
    lab.start_cluster(agent, serf)
    added = document(agent, "SILENCE-CHANGE", *ADD, "--all", status=4)
    assert (added["confirmed"], added["unsupported"]) == (["web1"], ["old"])
    assert serf.join(agent.gossip) == 1
    assert serf.complaints() == []


def test_the_silence_of_a_check_has_its_name_on_another_member(lab):
    first, second = lab.gossipd("web1"), lab.gossipd("web2")
    lab.start_cluster(first, second)
    assert first.ctl(*ADD, "--check", "certificate:web")[0] == 3
    document(first, "SILENCE-CHANGE", *ADD, "--check", "certificate:web", "--force")
    (shown,) = document(second, "SILENCES", "silence")["silences"]
    assert (shown["member"], shown["service"], shown["check"]) == (None, None, "certificate:web")
    assert "silenced for the certificate of web on all members" in second.ctl("status")[1]
