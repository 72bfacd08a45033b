"""The wording, JSON and exit statuses of `gossipctl drain` and `undrain`. client/operations tests their rules."""

from __future__ import annotations

import json

import pytest

from gossipd.client.blocking import Client, ClientError, ConnectionLost, TimedOut
from gossipd.client.operations import drain as operation
from gossipd.core.commands import SetTags
from gossipd.core.serf.local_node import TAGS_NOT_SENT
from gossipd.ctl.commands import drain as command
from gossipd.daemon.rpc_permissions import Permission
from tests.support.screens import assert_screen
from tests.unit.client.operations.drained_node import SERVICES, Clock, add_peer, change
from tests.unit.ctl.commands.progress_messages import record_progress
from tests.unit.ctl.daemon import keep_tags, running_fake_daemon
from tests.unit.daemon.rpc.fakes import a_job, a_member


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    return Clock(monkeypatch)


@pytest.fixture
def backend(daemon):
    return add_peer(daemon.backend)


@pytest.fixture
def tags(backend):
    return keep_tags(backend, SERVICES)


def raising(error):
    def fail(*arguments, **options):
        raise error

    return fail


@pytest.mark.parametrize(
    ("line", "waited_s"),
    [("drain", 5), ("drain --wait 2m", 120), ("drain --wait 0", 0), ("undrain", 60), ("undrain --wait 0", 0)],
)
def test_the_time_to_wait_has_a_default(ctl, backend, tags, clock, monkeypatch, line, waited_s):
    monkeypatch.setattr(operation, "POLL_INTERVAL_S", 20.0)
    change(backend, {"service:web": "8080:down:refused"})
    ctl(*line.split())
    assert clock.now == waited_s


def test_screen_of_drains(transcript, backend, tags):
    text = transcript("drain web", "undrain web", "drain --wait 0", "undrain web", "undrain")
    change(backend, {"drain:old": "yes", "drain:web": "yes", "service:web": "8080:down:refused"})
    text += transcript("drain --wait 0", "undrain", "undrain --wait 2")
    change(backend, {"service:web": "8080:drained"})
    text += transcript("undrain web")
    change(backend, {"drain": "yes"}, SERVICES)
    assert_screen("drain/drain-and-undrain", text + transcript("undrain"))


def test_screen_of_command_lines_that_change_nothing(transcript, backend, tags):
    text = transcript("drain api wbe", "drain ''", "undrain beta", "drain db", "drain api,web", "drain --wait soon")
    assert backend.commands == []
    change(backend, {"note": "x" * 460})
    text += transcript("drain web")
    change(backend, {}, SERVICES)
    assert_screen("drain/unchanged", text + transcript("drain", "undrain"))


def test_screen_of_the_consequences_of_a_drain(transcript, backend, tags, monkeypatch):
    backend.member_list[1] = a_member("beta", 12, tags={"service:web": "80:down:refused"})
    backend.numbers.clear()
    text = transcript("drain", columns=80)
    backend.member_list.pop()
    monkeypatch.setattr(backend, "stats", lambda with_secrets: {"agent": {"name": "alpha"}, "tags": backend.tags})
    assert_screen("drain/consequences-80", text + transcript("drain web", columns=80))


def test_screen_of_changes_that_others_may_not_know(transcript, backend, tags, monkeypatch):
    backend.parts.clear()
    text = transcript("drain web", "undrain web")
    for error in (ConnectionLost(), ClientError("busy")):
        monkeypatch.setattr(Client, "query", raising(error))
        text += transcript("undrain web")
    backend.results[SetTags] = None, TAGS_NOT_SENT
    text += transcript("undrain web")
    backend.member_list[1] = a_member("beta", 12, "failed")
    text += transcript("undrain web")
    for key in ("files_wait_until", "isolated_s"):
        backend.numbers[key] = "9"
        text += transcript("undrain web")
    assert_screen("drain/doubts", text)


def test_screen_of_interrupted_drains(transcript, backend, tags, clock, monkeypatch):
    clock.on_sleep = lambda: change(backend, {}, ["drain:web"])
    text = transcript("drain api web", columns=60)
    change(backend, {"service:web": "8080:down:refused"})
    clock.on_sleep = raising(KeyboardInterrupt())
    text += transcript("drain web", "undrain", columns=60)
    monkeypatch.setattr(operation, "reconnect", lambda *arguments: None)
    text += transcript("undrain", columns=60)
    for error, line in ((TimedOut("slow"), "drain"), (ConnectionLost("gone"), "undrain")):
        monkeypatch.setattr(Client, "change_tags", raising(error))
        text += transcript(line, columns=60)
    monkeypatch.setattr(Client, "stats", raising(ConnectionLost("gone")))
    assert_screen("drain/interrupted-60", text + transcript("drain", columns=60))


def test_a_drain_fails_if_the_node_loses_all_its_services(ctl, backend, tags, clock):
    clock.on_sleep = lambda: change(backend, {}, SERVICES)
    code, _, err = ctl("drain")
    assert code == 1 and "no longer announces any service as drained" in err


def test_undrain_names_every_obsolete_drain_and_every_service_that_is_not_up(ctl, backend, tags):
    change(backend, dict.fromkeys(SERVICES, "80:down:refused") | {"drain:old": "yes", "drain:older": "yes"})
    code, out, err = ctl("undrain", "--wait=0", "api", "web", "old", "older")
    assert (code, out.count("removed the drain of")) == (4, 2) and "not up after 0 s: api, web;" in err


def test_one_member_among_unknown_services_is_pointed_out(ctl, tags):
    assert "drain takes names of services" in ctl("drain", "aaa", "beta", "zzz")[2]


def test_the_command_that_ends_an_interrupted_drain_names_each_service_once(ctl, tags, clock):
    clock.on_sleep = raising(KeyboardInterrupt())
    assert ctl("drain", "web", "api", "web")[2].endswith(" gossipctl undrain api web\n")


def test_the_json_has_the_instances_and_the_doubt(ctl, backend, tags):
    record = json.loads(ctl("drain", "web", "--json")[1])
    assert [(one["name"], one["member"], one["state"]) for one in record["services"]] == [("web", "alpha", "drained")]
    assert record["doubt"] is None
    backend.numbers["isolated_s"] = "9"
    assert json.loads(ctl("undrain", "--json")[1])["doubt"] == "this node is isolated"


@pytest.mark.parametrize(
    ("name", "waiting"), [("drain", "waiting 0.1 s for clients to follow"), ("undrain", "waiting for web to be up")]
)
def test_the_progress_message_follows_the_stages(ctl, backend, tags, clock, monkeypatch, name, waiting):
    change(backend, {"service:web": "8080:down:refused"})
    messages, clock.on_sleep = record_progress(monkeypatch, command, backend)
    ctl(name, "--wait", "0.1")
    assert messages == ["updating the cluster", waiting, "verifying that other members respond"]


@pytest.mark.parametrize("name", ["drain", "undrain"])
def test_both_commands_need_the_permission_to_change_tags(ctl, backend, tags, tmp_path, name):
    options = {"permission": Permission.READ, "describe_denial": lambda *denial: "Permission denied"}
    with running_fake_daemon(tmp_path / "other.sock", backend, **options) as daemon:
        assert ctl(name, "--rpc-socket", daemon.path) == (1, "", "gossipctl: Permission denied\n")
    assert tags == SERVICES


@pytest.mark.parametrize(("drain", "status"), [("drain:api", 0), ("drain:old", 0), ("drain:web", 4), ("drain", 4)])
def test_a_bare_undrain_waits_only_for_what_it_puts_back(ctl, backend, tags, clock, drain, status):
    change(backend, {"service:web": "8080:down:refused", drain: "yes"})
    code, out, _ = ctl("undrain", "--wait=1")
    assert (code, clock.now) == (status, 1 if status else 0) and "web is down" in out


def test_the_json_names_the_drains_that_remain(ctl, backend, tags):
    change(backend, {"drain": "yes", "drain:web": "yes"})
    assert json.loads(ctl("undrain", "--json")[1])["remaining"] == ["web"]


def test_a_drain_says_that_another_member_announces_the_same_instance(transcript, backend, tags):
    outside = {"service:web": "0:::80@10.0.0.9"}
    change(backend, outside)
    backend.member_list[1] = a_member("beta", 12, tags=outside)
    assert "web at 10.0.0.9:80 still gets traffic, because beta announces it too" in transcript("drain web")


@pytest.mark.parametrize(
    ("tag", "line", "status"), [("once:backup", "drain", 0), ("once:mail", "drain", 3), ("once:backup", "drain web", 3)]
)
def test_a_node_without_services_can_be_drained_as_a_whole_if_it_has_a_job(ctl, backend, tag, line, status):
    tags = keep_tags(backend, {tag: "yes"})
    backend.jobs = [a_job()]
    assert (ctl(*line.split())[0], "drain" in tags) == (status, not status)
    assert (ctl("undrain")[0], "drain" in tags) == (status, False)
