"""The wording, JSON and exit statuses of `gossipctl keys` and `keygen`. Rotation is tested in client/operations."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode

import pytest

from gossipd.config.fingerprint import fingerprint
from gossipd.core.commands import ChangeKeys, KeyOutcome
from gossipd.ctl.commands.keys import command
from gossipd.ctl.commands.keys import rotate as rotate_command
from gossipd.daemon.rpc import commands
from tests.support.screens import assert_screen
from tests.unit.client.operations.keyrings import NEW, OLD, OTHER, Keyrings
from tests.unit.ctl.commands.progress_messages import record_progress
from tests.unit.ctl.stdin import stdin
from tests.unit.daemon.rpc.fakes import a_member

KEY = b64encode(OLD).decode()
TEXT = b64encode(NEW)
REFUSED = {"beta": "Removing the primary key is not allowed"}
PARTLY_DONE = KeyOutcome(3, 2, 1, REFUSED, {}, {}, ["alpha"], ["gamma"]), "1/3 nodes reported failure"


@pytest.fixture
def cluster(daemon, monkeypatch):
    daemon.backend = Keyrings(monkeypatch)
    return daemon.backend


@pytest.fixture
def random_key(monkeypatch):
    """Make NEW the key that gossipctl generates."""
    for module in (command, rotate_command):
        monkeypatch.setattr(module, "urandom", lambda size: NEW[:size])


@pytest.fixture
def listing(daemon):
    old, new, lost = (b64encode(bytes([number]) * 16).decode() for number in range(3))
    daemon.backend.results[ChangeKeys] = (
        KeyOutcome(3, 3, 0, {}, {old: 3, new: 3, lost: 2, "no": 1}, {new: 2, old: 1}),
        "",
    )


# --- keygen ---


@pytest.mark.parametrize(("words", "size"), [([], 32), (["--bytes", "16"], 16), (["--bytes=24"], 24)])
def test_keygen_needs_no_daemon(ctl, monkeypatch, words, size):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nowhere/rpc.sock")
    code, one, _ = ctl("keygen", *words)
    assert (code, len(b64decode(one.strip(), validate=True))) == (0, size)
    assert ctl("keygen", *words)[1] != one


def test_screen_of_keygen(transcript, random_key):
    assert_screen("keygen/keygen", transcript("keygen", "keygen --bytes 16", "keygen --bytes 20"))


# --- reading a key ---


@pytest.mark.parametrize("action", ["rotate", "install", "use", "remove"])
@pytest.mark.parametrize(
    "written", [TEXT + b"\n", b"\xef\xbb\xbf" + TEXT + b"\r\n", TEXT[:20] + b" \r\n" + TEXT[20:], b"\n" + TEXT]
)
def test_a_key_is_read_from_standard_input_in_the_forms_that_editors_save(ctl, cluster, monkeypatch, action, written):
    stdin(monkeypatch, written)
    ctl("keys", action, "-")
    assert ChangeKeys("install" if action == "rotate" else action, NEW) in cluster.commands


@pytest.mark.parametrize("action", ["rotate", "install", "use", "remove"])
@pytest.mark.parametrize(
    ("written", "why"),
    [
        *(
            (
                b64encode(bytes(size)) + b"\n" + b64encode(bytes(range(size))),
                "expected a key of 16, 24 or 32 bytes in base64, not 2 parts",
            )
            for size in (16, 24, 32)
        ),
        (TEXT.decode().encode("utf-16"), "standard input: is UTF-16 text: save it as UTF-8"),
        (b"K\xf6", "standard input:1: is not UTF-8 text: save it as UTF-8"),
    ],
    ids=["two of 16", "two of 24", "two of 32", "UTF-16", "Latin-1"],
)
def test_several_keys_and_other_encodings_are_refused(ctl, cluster, monkeypatch, action, written, why):
    stdin(monkeypatch, written)
    code, _, err = ctl("keys", action, "-")
    assert (code, cluster.commands) == (2, []) and err.startswith(f"gossipctl: {why}")


def test_key_commands_accept_a_fingerprint(ctl, cluster):
    cluster.rings["beta"].append(NEW)
    for action, word in (
        ("install", fingerprint(NEW)),
        ("use", fingerprint(NEW)),
        ("remove", fingerprint(OLD).upper()),
    ):
        assert ctl("keys", action, word)[0] == 0
    assert list(cluster.rings.values()) == 3 * [[NEW]]


@pytest.mark.parametrize("words", [["add", KEY], ["install", KEY, "--force"], ["rotate", "-"]])
def test_a_wrong_action_option_or_key_changes_nothing(ctl, cluster, monkeypatch, words):
    stdin(monkeypatch, b"c2hvcnQ=")
    assert (ctl("keys", *words)[0], cluster.commands) == (2, [])


def test_screen_of_wrong_command_lines_and_keys(transcript, cluster, monkeypatch):
    stdin(monkeypatch, b"")
    lines = ["keys rotate -", f"keys rotate {KEY}", "keys install", "keys list --force", f"keys list {KEY}"]
    lines += ["keys use not_base64!", f"keys use {fingerprint(NEW)}"]
    assert_screen("keys/errors", transcript(*lines))
    assert cluster.actions == "list"


# --- list, install, use and remove ---


def test_screen_of_listings(transcript, daemon, listing, monkeypatch):
    text = transcript("keys list")
    with monkeypatch.context() as serf_agent:
        serf_agent.setattr(commands, "OWN_VIEW", "not this daemon's")
        text += transcript("keys list")
    daemon.backend.results[ChangeKeys] = (
        KeyOutcome(1, 1, 1, {"alpha": "Keyring is empty"}),
        "1/1 nodes reported failure",
    )
    assert_screen("keys/list", text + transcript("keys list"))


def test_screen_of_key_changes(transcript, daemon, monkeypatch):
    daemon.backend.results[ChangeKeys] = KeyOutcome(1, 1, done=["alpha"]), ""
    text = transcript(f"keys install {KEY}")
    daemon.backend.results[ChangeKeys] = PARTLY_DONE
    text += transcript(f"keys remove {KEY}")
    monkeypatch.setattr(commands, "OWN_VIEW", "not this daemon's")
    assert_screen("keys/change", text + transcript(f"keys remove {KEY}"))


def test_screen_of_results_that_do_not_fit_a_table(transcript, daemon):
    daemon.backend.results[ChangeKeys] = PARTLY_DONE
    text = "".join(transcript(f"keys remove {KEY}", columns=columns) for columns in (46, 45))
    silent = [f"{first}{second}-database.example.org" for first in "abc" for second in "abcd"]
    outcome = KeyOutcome(300, 288, done=[f"web{number}" for number in range(288)], silent=silent)
    daemon.backend.results[ChangeKeys] = outcome, "288/300 nodes reported success"
    assert_screen("keys/change-on-terminals", text + transcript(f"keys use {KEY}", columns=45))


def test_keys_that_nobody_uses_are_listed_by_how_many_members_have_them(ctl, daemon):
    rare, common = (b64encode(bytes([number]) * 16).decode() for number in range(2))
    daemon.backend.results[ChangeKeys] = KeyOutcome(3, 3, 0, {}, {rare: 1, common: 2}, {}), ""
    assert [line.split()[1] for line in ctl("keys", "list")[1].splitlines()[1:]] == ["2/3", "1/3"]


def test_a_summary_of_results_starts_with_the_most_common_one(ctl, daemon, terminal):
    daemon.backend.results[ChangeKeys] = KeyOutcome(3, 1, done=["a"], silent=["b", "c"]), "1/3 nodes reported success"
    terminal(80, 3)
    assert ctl("keys", "use", KEY)[1] == "2 of 3 members: no reply\n  b,c\n1 of 3 members: done\n"


def test_the_json_has_null_for_what_a_serf_agent_does_not_report(ctl, listing, monkeypatch):
    monkeypatch.setattr(commands, "OWN_VIEW", "not this daemon's")
    record = json.loads(ctl("keys", "list", "--json")[1])
    assert (record["done"], record["silent"], {key["in_use"] for key in record["keys"]}) == (None, None, {None})


@pytest.mark.parametrize(("errors", "code", "done"), [(1, 4, 3), (4, 1, 0)])
def test_a_change_is_done_on_the_members_that_respond_without_an_error(ctl, daemon, monkeypatch, errors, code, done):
    monkeypatch.setattr(commands, "OWN_VIEW", "not this daemon's")
    daemon.backend.results[ChangeKeys] = KeyOutcome(6, 4, errors), f"{errors}/6 nodes reported failure"
    assert ctl("keys", "use", KEY)[:2] == (code, f"done on {done} of 6 members\n")


def test_members_are_listed_by_name_whatever_their_order_of_arrival(ctl, daemon):
    outcome = KeyOutcome(6, 4, 2, {"d": "full", "a": "full"}, {}, {}, ["e", "b"], ["f", "c"])
    daemon.backend.results[ChangeKeys] = outcome, "2/6 nodes reported failure"
    assert [line[0] for line in ctl("keys", "use", KEY)[1].splitlines()[1:]] == list("abcdef")
    record = json.loads(ctl("keys", "use", KEY, "--json")[1])
    assert ([*record["messages"]], record["done"], record["silent"]) == (["a", "d"], ["b", "e"], ["c", "f"])
    assert ctl("keys", "list")[2].startswith("gossipctl: a: full\ngossipctl: d: full\n")


def test_a_fingerprint_on_standard_input_may_end_with_a_newline(ctl, cluster, monkeypatch):
    stdin(monkeypatch, f"{fingerprint(OLD)}\n".encode())
    assert (ctl("keys", "use", "-")[0], cluster.commands[-1]) == (0, ChangeKeys("use", OLD))


def test_the_json_of_a_change_has_each_members_result(ctl, daemon):
    daemon.backend.results[ChangeKeys] = PARTLY_DONE
    assert json.loads(ctl("keys", "use", KEY, "-o", "json")[1]) == {
        "error": "1/3 nodes reported failure",
        "nodes": 3,
        "responses": 2,
        "errors": 1,
        "messages": REFUSED,
        "done": ["alpha"],
        "silent": ["gamma"],
    }


def test_the_json_of_a_listing_has_fingerprints_instead_of_keys(ctl, listing):
    assert json.loads(ctl("keys", "list", "-o", "json")[1])["keys"] == [
        {"fingerprint": "374708fff7719dd5", "key": "374708fff7719dd5", "nodes": 3, "in_use": 1},
        {"fingerprint": "cc8cd41cef907c4d", "key": "cc8cd41cef907c4d", "nodes": 3, "in_use": 2},
        {"fingerprint": "292afde3b64e6636", "key": "292afde3b64e6636", "nodes": 2, "in_use": 0},
        {"fingerprint": "invalid", "key": "invalid", "nodes": 1, "in_use": 0},
    ]


# --- rotate ---


def test_each_rotation_generates_another_key(ctl, cluster):
    keys = set()
    for _ in range(2):
        code, out, _ = ctl("keys", "rotate", "--json")
        (key,) = cluster.rings["gamma"]
        assert (code, len(key), json.loads(out)) == (
            0,
            32,
            {"error": "", "fingerprint": fingerprint(key), "missing": {}},
        )
        keys.add(key)
    assert len(keys) == 2


def test_the_json_of_a_stopped_rotation_has_the_missing_members(ctl, cluster):
    cluster.set_status("beta", "failed")
    record = json.loads(ctl("keys", "rotate", "--json")[1])
    assert record["error"] and record["missing"] == {"beta": "has failed"}


def test_screen_of_rotations(transcript, cluster, random_key):
    text = transcript("keys rotate")
    cluster.member_list += [a_member("db1", 1, "failed"), a_member("db2", 2, "left")]
    cluster.errors["beta"] = "no space left"
    cluster.silent.add("gamma")
    text += transcript("keys rotate", "keys rotate --force")
    cluster.member_list += [a_member(f"web{number}", 3, "failed") for number in range(1, 20)]
    assert_screen("keys/rotate", text + transcript("keys rotate --force", columns=80))


def test_screen_of_rotations_that_a_safeguard_stops(transcript, cluster, random_key, monkeypatch):
    def rotate(**changes):
        cluster.commands.clear()
        with monkeypatch.context() as patch:
            for name, value in ({"rings": {name: [OLD] for name in cluster.rings}} | changes).items():
                patch.setattr(cluster, name, value)
            return transcript("keys rotate")

    text = rotate(errors={"alpha": "no space left"})
    text += rotate(after={2: lambda: cluster.change("install", OTHER)})
    text += rotate(after={2: lambda: cluster.stall(60.0)})
    text += rotate(after=dict.fromkeys(range(100), lambda: cluster.change("install", OLD)))
    monkeypatch.setattr(commands, "OWN_VIEW", "not this daemon's")
    assert_screen("keys/rotate-stopped", text + rotate())


def test_the_progress_message_follows_the_steps(ctl, cluster, monkeypatch):
    messages, _ = record_progress(monkeypatch, rotate_command, cluster)
    ctl("keys", "rotate")
    assert messages == [
        "looking for all members",
        "installing the new key",
        "looking for other new keys",
        "changing to the new key",
        "looking for old keys",
        "removing old keys",
        "looking for old keys",
    ]


def test_ctrl_c_ends_a_rotation(ctl, cluster, monkeypatch):
    def interrupt(seconds):
        raise KeyboardInterrupt

    monkeypatch.setattr("gossipd.client.operations.rotation.sleep", interrupt)
    cluster.change("install", OTHER)
    assert (ctl("keys", "rotate"), cluster.actions) == ((130, "", ""), "list")


# --- replace ---


def test_screen_of_replace(transcript, cluster, monkeypatch):
    text = transcript("keys replace", f"keys replace {KEY}", "keys replace - --force")
    for written in b"", b"short\n", TEXT + b"\n" + TEXT, b"\xef\xbb\xbf" + TEXT + b"\r\n", TEXT, TEXT:
        stdin(monkeypatch, written)
        text += transcript("keys replace -")
    monkeypatch.delitem(commands.COMMANDS, "replace-key")
    stdin(monkeypatch, TEXT)
    assert_screen("keys/replace", text + transcript("keys replace -"))
    assert (cluster.next_key.keys, cluster.commands) == ([NEW] * 3, [])
