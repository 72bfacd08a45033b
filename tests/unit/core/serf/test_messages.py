from __future__ import annotations

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.core.commands import ScriptResult
from gossipd.core.serf import messages as m
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.swim.table import Status
from gossipd.core.wire.reasons import BAD_FIELD, BAD_TYPE, GARBAGE, TOO_LARGE
from gossipd.errors import WireError
from tests.support.members import build_member
from tests.unit.core.serf.vectors import load, raw

VECTORS = load("messages.json")["messages"]
PUSH_PULLS = load("pushpull.json")["push_pull"]
ROBUSTNESS = {case["name"]: bytes.fromhex(case["hex"]) for case in load("robustness.json")["cases"]}


def expected(kind: int, d: dict | None) -> object:
    """Convert the fields of a vector to gossipd's message class."""
    match kind:
        case m.LEAVE:
            return m.LeaveIntent(d["LTime"], d["Node"], d.get("Prune", False))
        case m.JOIN:
            return m.JoinIntent(d["LTime"], d["Node"])
        case m.USER_EVENT:
            return m.UserEventMessage(d["LTime"], d["Name"], raw(d["Payload"]), d["CC"])
        case m.QUERY:
            filters = None if d["Filters"] is None else [raw(f) for f in d["Filters"]]
            return m.QueryMessage(
                d["LTime"],
                d["ID"],
                raw(d["Addr"]),
                d["Port"],
                d["SourceNode"],
                d["Name"],
                raw(d["Payload"]),
                d["Timeout"],
                filters,
                d["Flags"],
                d["RelayFactor"],
            )
        case m.QUERY_RESPONSE:
            return m.QueryResponse(d["LTime"], d["ID"], d["From"], d["Flags"], raw(d["Payload"]))
        case m.CONFLICT_RESPONSE:
            return d and (raw(d["Addr"]), d["Port"])
        case m.KEY_REQUEST:
            return raw(d["Key"])
        case m.KEY_RESPONSE:
            return m.KeyResponse(d["Result"], d["Message"], d["Keys"], d["PrimaryKey"])
    raise AssertionError(kind)


DECODE = {
    m.CONFLICT_RESPONSE: m.decode_conflict_response,
    m.KEY_REQUEST: m.decode_key_request,
    m.KEY_RESPONSE: m.decode_key_response,
}
ENCODE = {
    m.LEAVE: m.encode_leave,
    m.JOIN: m.encode_join,
    m.USER_EVENT: m.encode_user_event,
    m.QUERY: m.encode_query,
    m.QUERY_RESPONSE: m.encode_response,
    m.KEY_REQUEST: m.encode_key_request,
    m.KEY_RESPONSE: m.encode_key_response,
    m.RELAY: m.encode_relay,
}


def encoded(kind: int, message: object, d: dict | None) -> bytes:
    """Encode a message with gossipd's encoder for its type."""
    if kind != m.CONFLICT_RESPONSE:
        return ENCODE[kind](message)
    versions = "ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur"
    return (
        m.encode_conflict_response(None)
        if d is None
        else m.encode_conflict_response(
            build_member(
                d["Name"],
                raw(d["Addr"]),
                d["Tags"],
                [*Status][d["Status"]],
                bytes(d[key] for key in versions),
                port=d["Port"],
            )
        )
    )


@pytest.mark.parametrize("vector", [v for v in VECTORS if v["type"] != m.RELAY], ids=lambda v: v["name"])
def test_a_message_of_serf_is_understood(vector):
    payload = bytes.fromhex(vector["hex"])
    assert DECODE.get(vector["type"], m.decode)(payload) == expected(vector["type"], vector["decoded"])


@pytest.mark.parametrize("vector", [v for v in VECTORS if v["canonical_unsigned"]], ids=lambda v: v["name"])
def test_we_write_the_bytes_of_serf(vector):
    payload = bytes.fromhex(vector["hex"])
    message = DECODE.get(vector["type"], m.decode)(payload)
    assert encoded(vector["type"], message, vector["decoded"]) == payload


@pytest.mark.parametrize("vector", [v for v in VECTORS if "payload_message" in v], ids=lambda v: v["name"])
def test_the_message_inside_a_payload_is_understood_and_written(vector):
    kind, payload = vector["payload_message"]["type"], m.decode(bytes.fromhex(vector["hex"])).payload
    message, decoded = DECODE[kind](payload), vector["payload_message"]["decoded"]
    assert message == expected(kind, decoded) and encoded(kind, message, decoded) == payload


@pytest.mark.parametrize("vector", [v for v in VECTORS if v["type"] == m.RELAY], ids=lambda v: v["name"])
def test_a_relay_carries_the_inner_message_untouched(vector):
    d = vector["decoded"]
    relay = m.decode(bytes.fromhex(vector["hex"]))
    assert relay == m.Relay(
        raw(d["DestAddr"]["IP"]), d["DestAddr"]["Port"], d["DestName"], bytes.fromhex(vector["inner"]["hex"])
    )


@pytest.mark.parametrize("vector", PUSH_PULLS, ids=lambda v: v["name"])
def test_the_user_state_of_serf_is_understood(vector):
    d = vector["decoded"]
    events = d["Events"]["non_nil"] if d["Events"] else []
    assert m.decode_push_pull(bytes.fromhex(vector["hex"])) == m.PushPullState(
        d["LTime"],
        d["StatusLTimes"] or {},
        d["LeftMembers"] or [],
        d["EventLTime"],
        d["QueryLTime"],
        [m.EventSlot(s["LTime"], [(e["Name"], raw(e["Payload"])) for e in s["Events"]]) for s in events],
    )


@pytest.mark.parametrize("vector", PUSH_PULLS, ids=lambda v: v["name"])
def test_our_user_state_is_that_of_serf_without_the_empty_slots(vector):
    theirs = msgpack.unpackb(bytes.fromhex(vector["hex"])[1:])
    ours = m.encode_push_pull(m.decode_push_pull(bytes.fromhex(vector["hex"])))
    theirs["Events"] = [slot for slot in theirs["Events"] or [] if slot is not None]
    theirs["LeftMembers"] = theirs["LeftMembers"] or []
    theirs["StatusLTimes"] = theirs["StatusLTimes"] or {}
    assert ours == b"\x02" + msgpack.packb(theirs, use_bin_type=False)


@pytest.mark.parametrize(
    "name",
    [
        "str8_and_bin_encodings",
        "bin_for_a_string_field",
        "unknown_extra_field",
        "missing_fields",
        "trailing_bytes",
        "nil_string",
        "timeout_zero",
        "timeout_negative",
        "addr_v4_mapped",
    ],
)
def test_unusual_but_usable_bytes_are_accepted(name):
    assert isinstance(m.decode(ROBUSTNESS[name]), m.QueryMessage)


@pytest.mark.parametrize(
    "name",
    [
        "array_instead_of_map",
        "float_ltime",
        "ltime_2_64_minus_1",
        "ltime_2_63",
        "unknown_type_42",
        "push_pull_type_as_user_message",
    ],
)
def test_unusable_bytes_are_refused(name):
    with pytest.raises(WireError):
        m.decode(ROBUSTNESS[name])


def test_keys_in_the_wrong_case_are_no_keys():
    assert m.decode(ROBUSTNESS["wrong_case_keys"]).ltime == 0


def test_an_implausible_time_in_a_push_pull_spoils_nothing_else():
    state = m.decode_push_pull(m.encode_push_pull(m.PushPullState(1 << 63, {"a": (1 << 64) - 1, "b": 7}, [], 3, 4)))
    assert (state.ltime, state.event_ltime, state.query_ltime) == (0, 3, 4)
    assert state.status_ltimes == {"b": 7}


def test_names_longer_than_any_member_has_are_left_out_of_a_push_pull():
    names = ["bea", "x" * 512, "x" * 513, "x" * 4_000_000, "\U0001f600" * 200]
    state = m.PushPullState(1, dict.fromkeys(names, 1), names, 1, 1)
    read = m.decode_push_pull(m.encode_push_pull(state))
    assert list(read.status_ltimes) == read.left == names[:2]


def test_a_push_pull_field_larger_than_its_bound_is_refused_unbuilt():
    bomb = b"\x02\x81\xabLeftMembers\xdd" + (1 << 22).to_bytes(4, "big") + b"\xc0" * (1 << 22)
    with pytest.raises(WireError, match="too large"):
        m.decode_push_pull(bomb)


def test_names_of_members_beyond_512_bytes_are_refused():
    with pytest.raises(WireError):
        m.decode(m.encode_join(m.JoinIntent(1, "n" * 513)))


def test_a_user_event_too_large_to_send_is_refused():
    largest = m.UserEventMessage(1, "n", bytes(9215), False)
    assert m.decode(m.encode_user_event(largest)) == largest
    with pytest.raises(WireError, match="too large"):
        m.decode(m.encode_user_event(m.UserEventMessage(1, "n", bytes(9216), False)))


def build(kind: int, **fields: object) -> bytes:
    """Encode a message with any fields, also invalid ones."""
    return bytes([kind]) + msgpack.packb(fields, use_bin_type=False)


INVALID = {
    "empty": (m.decode, b"", BAD_TYPE),
    "beyond a datagram": (m.decode, build(m.JOIN).ljust(65537), TOO_LARGE),
    "timeout of 2**63": (m.decode, build(m.QUERY, Timeout=1 << 63), BAD_FIELD),
    "fractional timeout": (m.decode, build(m.QUERY, Timeout=1.5), BAD_FIELD),
    "filters in a map": (m.decode, build(m.QUERY, Filters={"a": "b"}), BAD_FIELD),
    "a number as filter": (m.decode, build(m.QUERY, Filters=[1]), BAD_FIELD),
    "port of 2**16": (m.decode, build(m.QUERY, Port=1 << 16), BAD_FIELD),
    "relay factor of 256": (m.decode, build(m.QUERY, RelayFactor=256), BAD_FIELD),
    "body without results": (m.decode, build(m.QUERY, Body=reference_to(b"body")), BAD_FIELD),
    "relay to port 2**16": (m.decode, build(m.RELAY, DestAddr={"Port": 1 << 16}), BAD_FIELD),
    "vote for port 2**16": (m.decode_conflict_response, build(m.CONFLICT_RESPONSE, Port=1 << 16), BAD_FIELD),
    "state of another type": (m.decode_push_pull, build(m.JOIN), BAD_TYPE),
    "negative status time": (m.decode_push_pull, build(m.PUSH_PULL, StatusLTimes={"a": -1}), BAD_FIELD),
    "fractional status time": (m.decode_push_pull, build(m.PUSH_PULL, StatusLTimes={"a": 1.5}), BAD_FIELD),
    "vote of another type": (m.decode_conflict_response, build(m.JOIN), BAD_TYPE),
    "empty key request": (m.decode_key_request, b"", GARBAGE),
    "key response of another type": (m.decode_key_response, build(m.JOIN), BAD_TYPE),
}


@pytest.mark.parametrize("case", INVALID)
def test_an_invalid_message_is_refused_with_its_reason(case):
    decode, message, reason = INVALID[case]
    with pytest.raises(WireError) as refused:
        decode(message)
    assert refused.value.reason == reason


def test_messages_at_the_limits_are_accepted():
    assert m.decode(m.encode_join(m.JoinIntent(1, "a")).ljust(65536)) == m.JoinIntent(1, "a")
    for timeout_ns in (-(1 << 63), (1 << 63) - 1):
        query = m.decode(build(m.QUERY, Timeout=timeout_ns, Filters=[None]))
        assert (query.timeout_ns, query.filters) == (timeout_ns, [b""])
    query = m.decode(build(m.QUERY, Port=65535, Filters=["f"] * 256))
    assert (query.port, query.timeout_ns, query.filters) == (65535, 0, [b"f"] * 256)
    with pytest.raises(WireError):
        m.decode(build(m.QUERY, Filters=["f"] * 257))


@pytest.mark.parametrize(("sent_s", "read_s"), [(2.5, 2.5), (-1.0, 0.0), (1e9, 0.0), (float("nan"), 0.0)])
def test_an_impossible_duration_of_a_script_is_read_as_zero(sent_s, read_s):
    message = m.encode_response(m.QueryResponse(1, 2, "a", result=ScriptResult(-9, sent_s, True, 7)))
    assert m.decode(message).result == ScriptResult(-9, read_s, True, 7) and b"ScriptOutput" not in message


def test_an_empty_payload_in_a_body_is_no_payload():
    assert m.decode_body(m.encode_body(b"", b"signature")) == (None, b"signature")


def test_the_events_of_a_push_pull_are_limited_in_number_and_in_size(monkeypatch):
    events = [("a", None), ("b", None)]
    state = m.encode_push_pull(m.PushPullState(1, {}, [], 4, 1, [m.EventSlot(ltime, events) for ltime in (1, 2, 3)]))
    size = len(msgpack.packb(msgpack.unpackb(state[1:])["Events"]))
    monkeypatch.setattr(m, "EVENTS_MAX", 3)
    monkeypatch.setattr(m, "EVENTS_BYTES_MAX", size)
    assert m.decode_push_pull(state).events == [m.EventSlot(1, events), m.EventSlot(2, events[:1])]
    monkeypatch.setattr(m, "EVENTS_BYTES_MAX", size - 1)
    with pytest.raises(WireError, match=f"Events of {size} bytes"):
        m.decode_push_pull(state)


@given(st.binary(max_size=300))
def test_any_bytes_give_a_message_or_a_wire_error(body):
    for kind in range(11):
        message = bytes([kind]) + body
        for decode in (
            m.decode,
            m.decode_push_pull,
            m.decode_conflict_response,
            m.decode_key_request,
            m.decode_key_response,
        ):
            try:
                decode(message)
            except WireError:
                pass


_VALUE = st.recursive(
    st.none() | st.booleans() | st.integers(-(1 << 63), (1 << 64) - 1) | st.floats() | st.binary(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.binary(max_size=4), inner, max_size=3),
    max_leaves=6,
)
_KEY = st.sampled_from(
    b"""LTime Node Prune Events LeftMembers StatusLTimes Name Payload ID Filters Addr Port Timeout
    DestAddr Keys Tags EventLTime""".split()
)


@given(st.integers(0, 10), st.dictionaries(_KEY, _VALUE))
def test_any_values_in_known_fields_give_a_message_or_a_wire_error(kind, fields):
    test_any_bytes_give_a_message_or_a_wire_error.hypothesis.inner_test(msgpack.packb(fields, use_bin_type=False))


def test_gossipds_extensions_have_the_keys_that_other_versions_read():
    reference = reference_to(b"body")
    query = m.QueryMessage(1, 2, b"addr", 3, "a", "exec", None, 4, None, 5, 6, True, reference, 7, 8, "roll", b"names")
    response = m.QueryResponse(1, 2, "a", 0, None, True, True, ScriptResult(3, 0.5, True, 1 << 40, reference))
    leave = m.LeaveIntent(1, "a", returns=True)
    query_fields = {"LTime": 1, "ID": 2, "Addr": b"addr", "Port": 3, "SourceNode": "a", "Timeout": 4, "Flags": 5}
    query_fields |= {"RelayFactor": 6, "Results": True, "Body": reference, "BodyName": "exec", "BodySpread": 7}
    result_fields = {"ScriptStatus": 3, "ScriptS": 0.5, "ScriptTimedOut": True, "ScriptLeftOut": 1 << 40}
    written = [
        build(m.QUERY, **query_fields, AgeMs=8, Rolling="roll", Forget=b"names"),
        build(
            m.QUERY_RESPONSE,
            LTime=1,
            ID=2,
            From="a",
            NoAnswer=True,
            Running=True,
            ScriptOutput=reference,
            **result_fields,
        ),
        build(m.LEAVE, LTime=1, Node="a", Returns=True),
    ]
    ours = [m.encode_query(query), m.encode_response(response), m.encode_leave(leave)]
    assert list(map(m.decode, written)) == list(map(m.decode, ours)) == [query, response, leave]
    assert m.decode_body(msgpack.packb({"Payload": b"p", "Signature": b"s"})) == (b"p", b"s")


def test_times_take_63_bits_wherever_they_appear():
    last = (1 << 63) - 1
    state = m.PushPullState(last, {"a": last, "b": 0}, [], last, last, [m.EventSlot(last, [("deploy", b"")])])
    assert m.decode_push_pull(m.encode_push_pull(state)) == state
    assert m.decode(m.encode_join(m.JoinIntent(last, "a"))).ltime == last


def test_a_vote_with_many_tags_and_a_listing_with_many_keys_are_read():
    member = build_member("a", bytes(4), {f"{number:02}": "" for number in range(100)}, port=65535)
    assert m.decode_conflict_response(m.encode_conflict_response(member)) == (bytes(4), 65535)
    listing = m.KeyResponse(True, keys=["k"] * 1024)
    assert m.decode_key_response(m.encode_key_response(listing)) == listing
