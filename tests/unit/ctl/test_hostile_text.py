"""Names, tags, reasons and payloads may hold any bytes. gossipctl still writes valid text and strict JSON."""

from __future__ import annotations

import json
import shlex

import pytest

from gossipd.client.blocking import ClientError
from gossipd.core.commands import (
    ChangeKeys,
    CheckPaths,
    KeyOutcome,
    PathResult,
    PathTest,
    QueryAnswer,
    QueryOutcome,
    StartQuery,
)
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.serf.coordinates import Coordinate
from gossipd.ctl.main import report_error
from tests.unit.client.troubles import trouble_record
from tests.unit.daemon.rpc.fakes import a_member

BYTES = 'a\udc80\udcff\ud7ff\x00\x1b[2J\x9b\u202e"\\\n\u2028'
SHOWN = 'a\\x80\\xff\ud7ff\x00\x1b[2J\x9b\u202e"\\\n\u2028'
ERASE = "e\x1bc"
NOT_UTF8 = b"\xff\x00\xc3("
LINK = {"Interface": BYTES, "Family": "ipv4", "Trouble": BYTES}
SEEN = {
    "Name": BYTES,
    "Addr": b"\x7f\0\0\1",
    "Port": 7946,
    "Interfaces": [BYTES],
    "Source": "127.0.0.1",
    "Heard": 1.0,
    "Expires": 2.0,
    "Status": "waiting",
    "Failures": 0,
}


@pytest.fixture
def hostile(daemon):
    backend = daemon.backend
    member = a_member(BYTES, 11, tags={BYTES: BYTES, "role": "\udcfe", "service:web": f"80:down:{BYTES}"}, reason=BYTES)
    backend.name, backend.member_list, backend.tags = BYTES, [member], {BYTES: BYTES}
    backend.parts = [QueryAnswer(BYTES, ack=True), QueryAnswer(BYTES, NOT_UTF8)]
    backend.results[StartQuery] = QueryOutcome([BYTES], [BYTES], [BYTES]), ""
    backend.results[ChangeKeys] = KeyOutcome(1, 1, 1, {BYTES: BYTES}, {BYTES: 1}, {BYTES: 1}, [BYTES], [BYTES]), BYTES
    backend.sightings = {"Cluster": BYTES, "Links": [LINK], "Seen": [SEEN]}
    daemon.events = [
        MemberEvent("member-join", [member]),
        UserEvent(BYTES, NOT_UTF8, 3, True),
        QueryEvent(900, BYTES, NOT_UTF8, 3, BYTES, 9.0),
    ]
    return daemon


COMMANDS = [
    ("members",),
    ("services",),
    ("info",),
    ("tags", "list"),
    ("discover", "--wait=0"),
    ("query", "q"),
    ("reachability",),
    ("keys", "list"),
    ("keys", "use", "AAECAwQFBgcICQoLDA0ODw=="),
    ("events",),
    ("event", "e"),
    ("join", "x"),
]
MAY_FAIL = (0, 1, 4, 6)


def strings(value):
    if isinstance(value, dict):
        return [text for item in value.items() for part in item for text in strings(part)]
    if isinstance(value, list):
        return [text for part in value for text in strings(part)]
    return [value] if isinstance(value, str) else []


def documents(words, output):
    return list(map(json.loads, output.removesuffix("\n").split("\n") if "jsonl" in words else [output]))


@pytest.mark.parametrize(
    "words",
    [(*words, "-o", "jsonl" if words == ("events",) else "json") for words in COMMANDS],
    ids=lambda words: " ".join(words),
)
def test_arbitrary_bytes_are_escaped_in_json_and_in_text(ctl, hostile, words):
    code, out, err = ctl(*words)
    assert code in MAY_FAIL and "Traceback" not in err
    found = [text for document in documents(words, out) for text in strings(document)]
    assert all(text.isprintable() or SHOWN in text for text in found)
    "".join(found).encode()  # raises if a lone surrogate remains
    assert SHOWN in found or words[0] in ("event", "join")
    for format in ([], ["-o", "wide"], ["-o", "name"])[: 3 if words[0] == "members" else 1]:
        code, out, err = ctl(*words[:-2], *format)
        assert code in MAY_FAIL and (out + err).replace("\n", "").replace("\t", "").isprintable()
        assert "a\\x80\\xff" in out or words[0] != "members"


@pytest.fixture
def erasing(daemon, machine):
    """Put text that would erase the screen in every field of the daemon that a peer or a setting can fill."""
    backend = daemon.backend
    tags = {ERASE: ERASE, "long": "x" * 30, "service:web": f"80:down:{ERASE}"}
    member = a_member(ERASE, 11, tags=tags, reason=ERASE)
    backend.name, backend.member_list, backend.tags = ERASE, [member, a_member("b" * 30, 12, reason=ERASE)], tags
    backend.coordinates = {ERASE: Coordinate((0.001,) * 8, 0.5, 0.0, 0.0002)}
    backend.parts = [QueryAnswer(ERASE, ERASE.encode())]
    backend.results[ChangeKeys] = KeyOutcome(1, 1, 1, {ERASE: ERASE * 5}), ERASE
    backend.results[CheckPaths] = [PathResult(ERASE, ("::1", 1), (PathTest(ERASE, True, ERASE),), True, "")], ""
    backend.troubles = [trouble_record("loss", [ERASE + end], 0, ERASE + end) for end in "12"]
    backend.invitations.made["Name"] = backend.invitations.accepted["Cluster"] = ERASE
    setting = {"Name": "node.name", "Value": ERASE, "Source": ERASE, "Waiting": False, "Changed": ERASE}
    backend.set = [setting]
    left = a_member(ERASE, 11, "left", reason=ERASE, previous={"tags": {ERASE: ERASE}})
    daemon.events = [MemberEvent("member-leave", [left]), UserEvent(ERASE, ERASE.encode(), 3, True)]


@pytest.mark.parametrize("columns", [None, 40])
@pytest.mark.parametrize(
    "line",
    [
        "members",
        "members NAME",
        "members NAME -o wide",
        "info",
        "info --settings",
        "tags set a=b",
        "rtt NAME",
        "status",
        "reachability NAME",
        "query q",
        "events --count=2",
        "keys use AAECAwQFBgcICQoLDA0ODw==",
        "invite list",
        "accept 192.0.2.1/secret",
    ],
)
def test_no_layout_lets_a_control_character_through(transcript, erasing, line, columns):
    output = transcript(line.replace("NAME", shlex.quote(ERASE)), columns=columns).partition("\n")[2]
    assert "\\x1b" in output and "\x1b" not in output


def test_the_error_line_of_a_plug_in_is_printable(ctl, capsys, monkeypatch):
    def fail(address, **options):
        raise ClientError(ERASE)

    monkeypatch.setattr("gossipd.ctl.connection.Client", fail)
    assert ctl("status", "--nagios") == (3, "UNKNOWN: e\\x1bc\n", "")
    assert (report_error(["--nagios"], 1, ERASE), capsys.readouterr().out) == (3, "UNKNOWN: e\\x1bc\n")


def test_a_json_error_escapes_arbitrary_bytes(ctl, daemon):
    daemon.backend.refuse = BYTES
    code, out, err = ctl("keys", "list", "-o", "json")
    assert code == 1
    assert BYTES[0] in err and all(text.encode() for line in err.splitlines() for text in strings(json.loads(line)))


@pytest.mark.parametrize("tags", [{"\udcff": "1", "\\xff": "2"}, {"": "\udcff"}])
def test_tags_that_look_alike_after_escaping_cause_no_error(ctl, daemon, tags):
    daemon.backend.member_list = [a_member("alpha", 11, tags=tags)]
    assert json.loads(ctl("members", "-o", "json")[1])["members"][0]["tags"]
