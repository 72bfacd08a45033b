"""`gossipctl drain` and `undrain`, and the calls of the Python client behind them."""

from __future__ import annotations

import json

import pytest

from gossipd.client.blocking import Client, ClientError
from gossipd.core.commands import QueryAnswer, SetTags, StartQuery
from gossipd.core.serf.local_node import TAGS_NOT_SENT
from gossipd.ctl.commands import drain
from gossipd.daemon.access import Permission
from tests.unit.ctl.daemon import keep_tags, running_fake_daemon
from tests.unit.daemon.rpc.fakes import a_member

SERVICES = {"service:web": "8080", "service:api": "9000"}


class Clock:
    """Replaces the command's clock. `on_sleep` runs at each pause."""

    def __init__(self) -> None:
        self.now = 0.0
        self.on_sleep = lambda: None

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.on_sleep()


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(drain, "sleep", clock.sleep)
    monkeypatch.setattr(drain, "monotonic", lambda: clock.now)
    return clock


@pytest.fixture
def backend(daemon):
    """Return the backend of alpha, whose peer beta has the same services and responds to pings."""
    daemon.backend.member_list[1:] = [a_member("beta", 12, tags=SERVICES | {"service:db": "5432"})]
    daemon.backend.parts = [QueryAnswer("beta", ack=True)]
    daemon.backend.numbers["keeps_tags"] = "true"
    return daemon.backend


@pytest.fixture
def tags(backend):
    return keep_tags(backend, SERVICES)


def change(backend, changes, deleted=()):
    backend.submit(SetTags(changes, list(deleted)), lambda result, error: None)


def interrupt():
    raise KeyboardInterrupt


# --- drain ---


def test_a_drain_sets_a_tag_and_waits(ctl, tags, clock):
    assert ctl("drain", "web") == (0, "drained on alpha: web; clients have had 5 s to follow\n", "")
    assert tags == SERVICES | {"drain:web": "yes"} and clock.now == 5.0
    assert ctl("drain", "--wait", "2m")[1] == "drained on alpha: api, web; clients have had 120 s to follow\n"
    assert tags["drain"] == "yes" and clock.now == 125.0


@pytest.mark.parametrize("command", ["drain", "undrain"])
@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["api", "wbe"], 3, "no service named 'wbe'; did you mean 'web'?"),
        ([""], 3, "no service named ''; it has: api, web"),
        (["beta"], 3, "acts on the machine on which it runs"),
        (["db"], 3, "on the machine that has the service"),
        (["--wait", "soon"], 2, "is not a duration"),
        (["--wait", ""], 2, "has an empty value"),
    ],
)
def test_a_wrong_command_line_changes_nothing(ctl, backend, tags, command, words, code, message):
    status, out, err = ctl(command, *words)
    assert (status, out, backend.commands) == (code, "", []) and message in err


@pytest.mark.parametrize("command", ["drain", "undrain"])
def test_a_machine_without_services_has_nothing_to_drain(ctl, backend, command):
    assert ctl(command) == (3, "", "gossipctl: nothing was changed: this node has no services\n")


@pytest.mark.parametrize(
    ("value", "result"), [("80:drained", "get no address"), ("80:down:refused", "fall back to instances that do not")]
)
def test_draining_the_last_working_instance_gets_a_warning(ctl, backend, tags, value, result):
    backend.member_list[1] = a_member("beta", 12, tags=SERVICES | {"service:web": value})
    code, _, err = ctl("drain")
    assert code == 0 and err.count("\n") == 1
    assert f"no other instance of web is up, so clients {result}" in err


@pytest.mark.parametrize("command", ["drain", "undrain"])
@pytest.mark.parametrize(
    ("cut", "doubt"),
    [
        (lambda backend: backend.numbers.update(isolated_s="9"), "this node is isolated"),
        (lambda backend: backend.results.update({SetTags: (None, TAGS_NOT_SENT)}), "broadcast of the change timed out"),
        (lambda backend: backend.parts.clear(), "no response to a ping from beta"),
        (lambda backend: backend.member_list.__setitem__(1, a_member("beta", 12, "failed")), "no other member is"),
        (lambda backend: (backend.member_list.pop(), backend.numbers.update(files_wait_until="x")), "has not found"),
    ],
)
def test_a_change_that_others_may_not_know_is_a_partial_success(ctl, backend, tags, command, cut, doubt):
    cut(backend)
    code, out, err = ctl(command, "web")
    assert code == 4 and doubt in err and "to follow" not in out
    assert ("drain:web" in tags) == (command == "drain")
    assert doubt in json.loads(ctl(command, "web", "--json")[1])["doubt"]


def test_only_a_few_members_are_pinged(ctl, backend, tags):
    backend.member_list += [a_member(f"m{number}", number) for number in range(20, 60)]
    ctl("drain")
    (query,) = (command for command in backend.commands if isinstance(command, StartQuery))
    assert len(query.nodes) == drain.PINGED_MAX and "alpha" not in query.nodes


def test_the_only_member_says_that_no_other_machine_follows(ctl, backend, tags):
    backend.member_list.pop()
    code, _, err = ctl("drain")
    assert code == 0 and "only clients that ask this node follow" in err


def test_a_drain_that_would_not_survive_a_restart_gets_a_warning(ctl, backend, tags):
    backend.numbers.clear()
    assert "the drain ends when gossipd restarts" in ctl("drain")[2]


def test_full_tags_are_explained(ctl, backend, tags):
    change(backend, {"note": "x" * 460})
    code, out, err = ctl("drain", "web")
    assert (code, out) == (1, "") and "nothing was drained" in err and "gossipctl tags list" in err


def test_an_interrupted_wait_leaves_the_drain_in_effect(ctl, tags, clock):
    clock.on_sleep = interrupt
    message = "gossipctl: interrupted; the drain stays in effect. To end it, run: gossipctl undrain web\n"
    assert ctl("drain", "web") == (130, "", message) and "drain:web" in tags


def test_a_drain_that_has_ended_during_the_wait_is_an_error(ctl, backend, tags, clock):
    clock.on_sleep = lambda: change(backend, {}, ["drain:web"])
    code, out, err = ctl("drain", "api", "web")
    assert (code, out) == (1, "") and "no longer announces web as drained" in err


def test_a_node_that_is_leaving_is_not_mistaken_for_a_slow_broadcast(ctl, backend, tags):
    backend.refuse, backend.refuse_detail = TAGS_NOT_SENT, "this node is leaving or has left"
    code, out, err = ctl("drain")
    assert (code, out) == (1, "") and "this node is leaving" in err


@pytest.mark.parametrize("command", ["drain", "undrain"])
def test_both_commands_need_the_permission_to_change_tags(ctl, backend, tags, tmp_path, command):
    options = {"permission": Permission.READ, "describe_denial": lambda *denial: "Permission denied"}
    with running_fake_daemon(tmp_path / "other.sock", backend, **options) as daemon:
        code, out, err = ctl(command, "--rpc-socket", daemon.path)
        assert (code, out, err) == ctl("tags", "set", "a=b", "--rpc-socket", daemon.path)
    assert code == 1 and "Permission denied" in err and tags == SERVICES


# --- undrain ---


def test_undrain_ends_the_named_drains_or_all_and_leaves_other_tags(ctl, backend, tags):
    change(backend, {"drain:web": "yes", "drain:api": "yes", "drain:pipe": "clogged"})
    assert ctl("undrain", "web") == (0, "web is up on alpha\n", "") and "drain:api" in tags
    change(backend, {"drain": "yes"})
    assert ctl("undrain") == (0, "api is up on alpha\nweb is up on alpha\n", "")
    assert tags == SERVICES | {"drain:pipe": "clogged"}


def test_undrain_returns_as_soon_as_the_service_is_up(ctl, backend, tags, clock):
    change(backend, {"drain": "yes", "service:web": "8080:down:starting"})
    clock.on_sleep = lambda: clock.now >= 1.0 and change(backend, {"service:web": "8080"})
    assert ctl("undrain")[0] == 0 and 1.0 <= clock.now < 1.5


def test_undrain_says_why_a_service_is_not_up_in_time(ctl, backend, tags, clock):
    change(backend, {"drain:web": "yes", "service:web": "8080:down:refused"})
    code, out, err = ctl("undrain", "--wait", "2")
    assert (code, out) == (4, "api is up on alpha\nweb is down (connection refused) on alpha\n")
    assert "undrained, but not up after 2 s: web" in err and clock.now == pytest.approx(2.0)
    clock.on_sleep = interrupt
    assert "the drain has ended" in ctl("undrain")[2]


def test_one_service_of_a_drained_machine_cannot_be_undrained(ctl, backend, tags):
    change(backend, {"drain": "yes", "drain:web": "yes"})
    code, out, err = ctl("undrain", "web")
    assert (code, out) == (1, "") and "the whole machine is drained" in err and {"drain", "drain:web"} < tags.keys()


@pytest.mark.parametrize("words", [["old"], []])
def test_a_drain_whose_service_is_gone_can_be_removed(ctl, backend, words):
    tags = keep_tags(backend, {"drain:old": "yes"})
    assert ctl("undrain", *words) == (0, "removed the drain of old, which is not a service of this node\n", "")
    assert tags == {}


def test_the_drain_of_a_machine_without_services_can_be_removed(ctl, backend):
    tags = keep_tags(backend, {"drain": "yes"})
    assert ctl("undrain") == (0, "undrained; this node has no services\n", "") and tags == {}


def test_a_tag_that_was_set_to_drained_by_hand_is_explained(ctl, backend, tags, clock):
    change(backend, {"service:web": "8080:drained"})
    code, _, err = ctl("undrain", "web")
    assert (code, clock.now) == (1, 0.0) and "by hand; to change it, run: gossipctl tags set service:web=8080" in err


# --- the Python client ---


def test_the_client_rejects_an_unknown_service_and_stays_usable(daemon, tags):
    with Client(daemon.path) as client:
        for call in (client.drain, client.undrain):
            with pytest.raises(ClientError, match="this node has no service named 'wbe'"):
                call("web", "wbe")
        assert tags == SERVICES
        assert (client.drain("web"), client.drain(), client.undrain()) == (["web"], ["api", "web"], ["api", "web"])


def test_the_client_does_not_report_a_drain_that_the_node_does_not_announce(daemon):
    daemon.backend.tags = SERVICES
    with Client(daemon.path) as client, pytest.raises(ClientError, match="does not announce api, web as drained"):
        client.drain()
