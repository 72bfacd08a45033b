"""The client commands of `serf`."""

from __future__ import annotations

import os
from time import monotonic

from gossipd.client.blocking import Answer, Client, ClientError, ConnectionLost, Member, Query
from gossipd.client.calls import nothing
from gossipd.client.session import Records
from gossipd.serfcli.flags import Flags
from gossipd.serfcli.output import EXIT_FAILED, EXIT_OK, Failed, Misused, columns, say, say_json
from gossipd.text import to_bytes, to_text

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Any

DEFAULT_ADDRESS = "127.0.0.1:7373"
CONNECT_TIMEOUT_S = 10.0
NO_TIMEOUT_S = 20 * 86400.0  # Serf's client waits without limit; sockets take 24 days at most


class SerfClient(Client):
    """A client that authenticates at once, has no timeout afterwards, and gets what Serf's agent would show."""

    def __init__(self, address: str, auth_key: str) -> None:
        super().__init__(address, auth_key=auth_key, timeout_s=CONNECT_TIMEOUT_S, own_view=False)
        self.greet()
        self.timeout_s = NO_TIMEOUT_S

    def follow(self, *streams: tuple[str, dict[str, Any]]) -> Iterator[tuple[int, dict[str, Any]]]:
        """Records of several (command, body) requests as they come: (the request's place, record)."""
        opened = [Records() for _ in streams]
        for (command, body), records in zip(streams, opened, strict=True):
            self._ask(command, body, nothing, records)
        self._set_timeout(None)
        while True:
            for place, records in enumerate(opened):
                while records.waiting:
                    yield place, records.waiting.popleft()
            self._receive()


def connect(flags: Flags) -> SerfClient:
    """Connect to the agent that flags or environment name. Raises Failed."""
    address = flags.get("rpc-addr", "") or os.environ.get("SERF_RPC_ADDR") or DEFAULT_ADDRESS
    auth_key = flags.get("rpc-auth", "") or os.environ.get("SERF_RPC_AUTH", "")
    try:
        return SerfClient(f"127.0.0.1{address}" if address.startswith(":") else address, auth_key)
    except ClientError as error:
        raise Failed(f"Error connecting to Serf agent: {error}") from None


# the agent and its cluster


def run_join(flags: Flags) -> int:
    if not flags.words:
        raise Misused("At least one address to join must be specified.")
    with connect(flags) as client:
        count = client.join(flags.words, replay=flags.get("replay", False))
    say(f"Successfully joined cluster by contacting {count} nodes.")
    return EXIT_OK


def run_leave(flags: Flags) -> int:
    with connect(flags) as client:
        client.leave()
    say("Graceful leave complete")
    return EXIT_OK


def run_force_leave(flags: Flags) -> int:
    if len(flags.words) != 1:
        raise Misused("A node name must be specified to force leave.")
    with connect(flags) as client:
        client.force_leave(flags.words[0], prune=flags.get("prune", False))
    return EXIT_OK


def run_tags(flags: Flags) -> int:
    changes, delete = flags.pairs("set"), flags.texts("delete")
    if not (changes or delete):
        raise Misused("")
    with connect(flags) as client:
        client.change_tags(changes, delete)
    say("Successfully updated agent tags")
    return EXIT_OK


def run_info(flags: Flags) -> int:
    with connect(flags) as client:
        stats = client.stats()
    sections = {name: dict(sorted(stats[name].items())) for name in sorted(stats)}
    if wants_json(flags):
        say_json(sections)
        return EXIT_OK
    say(
        "\n".join(
            f"{name}:" + "".join(f"\n\t{key} = {value}" for key, value in section.items())
            for name, section in sections.items()
        )
    )
    return EXIT_OK


def wants_json(flags: Flags) -> bool:
    """Does -format ask for JSON? Raises Failed."""
    format = flags.get("format", "text")
    if format not in ("text", "json"):
        raise Failed(f'Encoding error: Invalid output format "{format}"')
    return format == "json"


def run_rtt(flags: Flags) -> int:
    names = list(flags.words)
    if len(names) not in (1, 2):
        raise Misused("One or two node names must be specified")
    with connect(flags) as client:
        if len(names) == 1:
            names.append(client.stats()["agent"]["name"])
        coordinates = []
        for name in names:
            coordinate = client.coordinate(name)
            if coordinate is None:
                raise Failed(f'Could not find a coordinate for node "{name}"')
            coordinates.append(coordinate)
    rtt_ms = coordinates[0].rtt_s(coordinates[1]) * 1000
    say(f"Estimated {names[0]} <-> {names[1]} rtt: {rtt_ms:.3f} ms")
    return EXIT_OK


# members

DEPRECATED_ROLE = "Deprecation warning: 'Role' has been replaced with 'Tags'"


def run_members(flags: Flags) -> int:
    role = {"role": flags.get("role", "")} if flags.get("role", "") else {}
    if role:
        say(DEPRECATED_ROLE)
    tags = flags.pairs("tag") | role
    with connect(flags) as client:
        members = client.members(
            status=flags.get("status", ""), name=flags.get("name", ""), tags=tags, whole_values=False
        )
    if wants_json(flags):
        say_json({"members": [_record(member) for member in members] or None})
    else:
        say(columns([_line(member, flags.get("detailed", False)) for member in members]))
    return EXIT_OK


def _line(member: Member, detailed: bool) -> str:
    tags = ",".join(f"{key}={member.tags[key]}" for key in sorted(member.tags))
    cells = [member.name, member.address, member.status, tags]
    if detailed:
        lowest, highest, spoken = member.protocol
        cells += [f"Protocol Version: {spoken}", f"Available Protocol Range: [{lowest}, {highest}]"]
    return "|".join(cells)


def _record(member: Member) -> dict[str, object]:
    lowest, highest, spoken = member.protocol
    return {
        "name": member.name,
        "addr": member.address,
        "port": member.port,
        "tags": dict(sorted(member.tags.items())),
        "status": member.status,
        "protocol": {"max": highest, "min": lowest, "version": spoken},
    }


# events and queries

RELAY_FACTOR_MAX = 255


def run_event(flags: Flags) -> int:
    name, payload = _name_and_payload(flags, "An event")
    coalesce = flags.get("coalesce", True)
    with connect(flags) as client:
        client.send_event(name, payload, coalesce=coalesce)
    say(f"Event '{name}' dispatched! Coalescing enabled: {str(coalesce).lower()}")
    return EXIT_OK


def _name_and_payload(flags: Flags, what: str) -> tuple[str, bytes | None]:
    """Raises Misused."""
    words = flags.words
    if not words:
        raise Misused(f"{what} name must be specified.")
    if len(words) > 2:
        raise Misused("Too many command line arguments. Only a name and payload must be specified.")
    return words[0], to_bytes(words[1]) if len(words) == 2 else None


def run_query(flags: Flags) -> int:
    tags = flags.pairs("tag")
    name, payload = _name_and_payload(flags, "A query")
    relay_factor = flags.get("relay-factor", 0)
    if not 0 <= relay_factor <= RELAY_FACTOR_MAX:
        raise Failed(f"Relay factor must be between 0 and {RELAY_FACTOR_MAX}")
    ack, show = not flags.get("no-ack", False), _show_json if wants_json(flags) else _show_text
    with connect(flags) as client:
        query = client.query(
            name,
            payload,
            nodes=flags.texts("node"),
            tags=tags,
            ack=ack,
            relay_factor=relay_factor,
            timeout_s=flags.get("timeout", 0.0),
            whole_values=False,
        )
        try:
            show(name, query, ack)
        except KeyboardInterrupt:
            return EXIT_FAILED
    return EXIT_OK


def _answers(query: Query) -> Iterator[Answer]:
    """Responses until the query ends, or the agent."""
    try:
        yield from query
    except ConnectionLost:
        pass


def _show_text(name: str, query: Query, ack: bool) -> None:
    say(f"Query '{name}' dispatched")
    for answer in _answers(query):
        if answer.ack:
            say(f"Ack from '{answer.node}'")
        else:
            say(f"Response from '{answer.node}': {_payload_text(answer).removesuffix(chr(10))}")
    if ack:
        say(f"Total Acks: {len(query.acked)}")
    say(f"Total Responses: {len(query.answered)}")


def _show_json(name: str, query: Query, ack: bool) -> None:
    responses = {answer.node: _payload_text(answer) for answer in _answers(query) if not answer.ack}
    say_json({"Acks": list(query.acked) or None, "Responses": dict(sorted(responses.items()))})


def _payload_text(answer: Answer) -> str:
    payload = answer.payload or b""
    return payload if isinstance(payload, str) else to_text(payload)


# reachability

PING = "_serf_ping"  # acknowledged by every member, answered by none
WHY_LESS = "This could mean Serf gossip packets are being lost due to a misconfiguration or network issue."
WHY_MORE = "Members considered failed have responded: the network may disturb failure detection."
TIPS = """
Troubleshooting tips:
* Ensure that the bind addr:port is accessible by all other nodes
* If an advertise address is set, ensure it routes to the bind address
* Check that no nodes are behind a NAT
* If nodes are behind firewalls or iptables, check that Serf traffic is permitted (UDP and TCP)
* Verify networking equipment is functional"""


def run_reachability(flags: Flags) -> int:
    verbose = flags.get("verbose", False)
    with connect(flags) as client:
        members = client.members()
        live = [member.name for member in members if member.status == "alive"]
        say(f"Total members: {len(members)}, live members: {len(live)}")
        begun = last = monotonic()
        reached: list[str] = []
        try:
            say("Starting reachability test...")
            for answer in _answers(client.query(PING)):
                last = monotonic()
                if verbose:
                    say(f"\tAck from '{answer.node}'")
                reached.append(answer.node)
        except KeyboardInterrupt:
            say("Test interrupted")
            return EXIT_FAILED
    if verbose:
        say(f"Query time: {monotonic() - begun:.2f} sec, time to last response: {last - begun:.2f} sec")
    return _verdict(live, reached)


def _verdict(live: list[str], reached: list[str]) -> int:
    if len(reached) == len(live):
        say("Successfully contacted all live nodes")
        return EXIT_OK
    if len(reached) > len(live):
        say("Received more acks than live nodes! Acks from non-live nodes:")
        names, why = [name for name in reached if name not in live], WHY_MORE
    else:
        say("Received less acks than live nodes! Missing acks from:")
        names, why = [name for name in live if name not in reached], WHY_LESS
    say("\n".join((*(f"\t{name}" for name in names), why, TIPS)))
    return EXIT_FAILED


# keys

KEY_BYTES = 32
_ACTIONS = {
    # flag: said before, after success, before an error
    "install": ("Installing key on all members", "Successfully installed key!", "Error installing key"),
    "use": ("Changing primary key on all members", "Successfully changed primary key!", "Error changing primary key"),
    "remove": ("Removing key on all members", "Successfully removed key!", "Error removing key"),
    "list": (
        "Asking all members for installed keys",
        "Keys gathered, listing cluster keys...",
        "Failed to gather member keys",
    ),
}


def run_keys(flags: Flags) -> int:
    chosen = [name for name in _ACTIONS if flags.given.get(name)]
    if not chosen:
        raise Misused("")
    if len(chosen) > 1:
        raise Failed("Only one of -install, -use, -remove, or -list allowed")
    action = chosen[0]
    begin, end, prefix = _ACTIONS[action]
    with connect(flags) as client:
        say(f"==> {begin}...")
        change = {"install": client.install_key, "use": client.use_key, "remove": client.remove_key}
        try:
            result = client.list_keys() if action == "list" else change[action](flags.get(action, ""))
        except ClientError as error:
            raise Failed(f"\n{prefix}: {error}") from None
    if result.error:
        if result.messages:
            say(columns([f"failed: | {node} | {result.messages[node]}" for node in sorted(result.messages)]))
        raise Failed(f"\n{prefix}: {result.error}")
    say(f"==> {end}")
    if action == "list":
        say("\n" + columns([f"{key} | [{count}/{result.nodes}]" for key, count in sorted(result.keys.items())]))
    return EXIT_OK


def run_keygen() -> int:
    from binascii import b2a_base64

    say(b2a_base64(os.urandom(KEY_BYTES), newline=False).decode())
    return EXIT_OK


# monitor

GONE = "\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed."


def run_monitor(flags: Flags) -> int:
    level = flags.get("log-level", "INFO").upper()
    with connect(flags) as client:
        try:
            for is_log, record in client.follow(("stream", {"Type": "*"}), ("monitor", {"LogLevel": level})):
                say(str(record.get("Log") or "").removesuffix("\n") if is_log else _block(record))
        except KeyboardInterrupt:
            return EXIT_OK
        except ConnectionLost:
            say(GONE)
    return EXIT_FAILED


def _block(record: dict[str, Any]) -> str:
    from json import dumps  # takes 2 ms, and most commands do not need it

    return "\n".join(["Event Info:", *(f"\t{key}: {dumps(value, default=_text)}" for key, value in record.items())])


def _text(value: bytes) -> str:
    """Payloads and addresses are bytes, which JSON does not have."""
    return value.decode("utf-8", "backslashreplace")


COMMANDS = {
    # name: what runs it, and what Serf says before the error of a call
    "event": (run_event, "Error sending event"),
    "force-leave": (run_force_leave, "Error force leaving"),
    "info": (run_info, "Error querying agent"),
    "join": (run_join, "Error joining the cluster"),
    "keys": (run_keys, ""),
    "leave": (run_leave, "Error leaving"),
    "members": (run_members, "Error retrieving members"),
    "monitor": (run_monitor, "Error starting monitor"),
    "query": (run_query, "Error sending query"),
    "reachability": (run_reachability, "Error sending query"),
    "rtt": (run_rtt, "Error getting coordinates"),
    "tags": (run_tags, "Error setting tags"),
}
