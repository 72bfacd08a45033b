"""The client commands of `serf`: all commands except `agent` and `version`.

Each `run_` function implements one command. If that fails, it raises UsageError, CommandFailed or
ClientError for `main.py` to print. Scripts parse the output, so its wording must stay as it is.
"""

from __future__ import annotations

import os
from time import monotonic

from gossipd.base.text import to_bytes, to_text
from gossipd.client.blocking import Answer, Client, ClientError, ConnectionLost, Member, Query
from gossipd.client.calls import PING_QUERY, no_body
from gossipd.client.session import Records
from gossipd.serfcli.flags import Flags
from gossipd.serfcli.output import CommandFailed, UsageError, format_columns, print_err, print_json, print_out

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Any

DEFAULT_ADDRESS = "127.0.0.1:7373"
CONNECT_TIMEOUT_S = 10.0
NO_TIMEOUT_S = 20 * 86400.0
"""Serf's client waits without a limit. This stands in for that, because a socket timeout can be at most 24 days."""


class SerfClient(Client):
    """An RPC client that behaves like Serf's.

    It authenticates as soon as it connects, has no timeout after that, and asks for the data as a Serf agent would show
    it.
    """

    def __init__(self, address: str, auth_key: str) -> None:
        super().__init__(address, auth_key=auth_key, timeout_s=CONNECT_TIMEOUT_S, own_view=False)
        self.greet()
        self.timeout_s = NO_TIMEOUT_S

    def follow(self, *streams: tuple[str, dict[str, Any]]) -> Iterator[tuple[int, dict[str, Any]]]:
        """Open a stream for each (command, body) request, and yield (index of the request, record) as records arrive.

        The iterator never ends by itself. It raises ConnectionLost when the agent closes the connection.
        """
        buffers = [Records() for _ in streams]
        for (command, body), records in zip(streams, buffers, strict=True):
            self._ask(command, body, no_body, records)
        self._set_timeout(None)
        while True:
            for index, records in enumerate(buffers):
                while records.waiting:
                    yield index, records.pop()
            self._receive()


def connect(flags: Flags) -> SerfClient:
    """Connect to the agent named by -rpc-addr or $SERF_RPC_ADDR, or to the default address. Raises CommandFailed."""
    address = flags.get("rpc-addr", "") or os.environ.get("SERF_RPC_ADDR") or DEFAULT_ADDRESS
    auth_key = flags.get("rpc-auth", "") or os.environ.get("SERF_RPC_AUTH", "")
    try:
        return SerfClient(f"127.0.0.1{address}" if address.startswith(":") else address, auth_key)
    except ClientError as error:
        raise CommandFailed(f"Error connecting to Serf agent: {error}") from None


# The agent and its cluster


def run_join(flags: Flags) -> None:
    """Run `serf join`: make the agent join the members at the given addresses."""
    if not flags.positional:
        raise UsageError("At least one address to join must be specified.")
    with connect(flags) as client:
        count = client.join(flags.positional, replay=flags.get("replay", False))
    print_out(f"Successfully joined cluster by contacting {count} nodes.")


def run_leave(flags: Flags) -> None:
    """Run `serf leave`: make the agent leave the cluster and stop."""
    with connect(flags) as client:
        client.leave()
    print_out("Graceful leave complete")


def run_force_leave(flags: Flags) -> None:
    """Run `serf force-leave`: mark a failed member as left and, with -prune, remove it from the member list."""
    if len(flags.positional) != 1:
        raise UsageError("A node name must be specified to force leave.")
    with connect(flags) as client:
        client.force_leave(flags.positional[0], prune=flags.get("prune", False))


def run_tags(flags: Flags) -> None:
    """Run `serf tags`: set and delete tags of the agent."""
    changes = flags.get_tags("set")
    delete = flags.get_list("delete")
    if not (changes or delete):
        raise UsageError("")
    with connect(flags) as client:
        client.change_tags(changes, delete)
    print_out("Successfully updated agent tags")


def run_info(flags: Flags) -> None:
    """Run `serf info`: print the agent's statistics, sorted by section and key."""
    with connect(flags) as client:
        stats = client.stats()
    sections = {name: dict(sorted(stats[name].items())) for name in sorted(stats) if name != "handler_failures"}
    if wants_json(flags):
        print_json(sections)
        return
    print_out(
        "\n".join(
            f"{name}:" + "".join(f"\n\t{key} = {value}" for key, value in section.items())
            for name, section in sections.items()
        )
    )


def wants_json(flags: Flags) -> bool:
    """Return True for -format=json and False for text. Raises CommandFailed for any other format."""
    format = flags.get("format", "text")
    if format not in ("text", "json"):
        raise CommandFailed(f'Encoding error: Invalid output format "{format}"')
    return format == "json"


def run_rtt(flags: Flags) -> None:
    """Run `serf rtt`: print the estimated round-trip time between two members, or between one and the agent."""
    names = list(flags.positional)
    if len(names) not in (1, 2):
        raise UsageError("One or two node names must be specified")
    with connect(flags) as client:
        if len(names) == 1:
            names.append(client.stats()["agent"]["name"])
        coordinates = []
        for name in names:
            coordinate = client.coordinate(name)
            if coordinate is None:
                raise CommandFailed(f'Could not find a coordinate for node "{name}"')
            coordinates.append(coordinate)
    rtt_ms = coordinates[0].rtt_s(coordinates[1]) * 1000
    print_out(f"Estimated {names[0]} <-> {names[1]} rtt: {rtt_ms:.3f} ms")


# Members

DEPRECATED_ROLE = "Deprecation warning: 'Role' has been replaced with 'Tags'"


def run_members(flags: Flags) -> None:
    """Run `serf members`: list the members that match the filters, as a table or as JSON."""
    role = {"role": flags.get("role", "")} if flags.get("role", "") else {}
    if role:
        print_out(DEPRECATED_ROLE)
    tags = flags.get_tags("tag") | role
    with connect(flags) as client:
        members = client.members(
            status=flags.get("status", ""), name=flags.get("name", ""), tags=tags, whole_values=False
        )
    if wants_json(flags):
        print_json({"members": [_member_json(member) for member in members] or None})
    else:
        print_out(format_columns([_member_row(member, flags.get("detailed", False)) for member in members]))


def _member_row(member: Member, detailed: bool) -> str:
    """Return a member's row in the table of `serf members`, with its cells separated by "|"."""
    tags = ",".join(f"{key}={member.tags[key]}" for key in sorted(member.tags))
    cells = [member.name, member.address, member.status, tags]
    if detailed:
        lowest, highest, current = member.protocol
        cells += [f"Protocol Version: {current}", f"Available Protocol Range: [{lowest}, {highest}]"]
    return "|".join(cells)


def _member_json(member: Member) -> dict[str, object]:
    """Return a member's object in the output of `serf members -format=json`."""
    lowest, highest, current = member.protocol
    return {
        "name": member.name,
        "addr": member.address,
        "port": member.port,
        "tags": dict(sorted(member.tags.items())),
        "status": member.status,
        "protocol": {"max": highest, "min": lowest, "version": current},
    }


# Events and queries

RELAY_FACTOR_MAX = 255
"""Serf's protocol stores the relay factor in one byte."""


def run_event(flags: Flags) -> None:
    """Run `serf event`: send a user event to all members."""
    name, payload = _name_and_payload(flags, "An event")
    coalesce = flags.get("coalesce", True)
    with connect(flags) as client:
        client.send_event(name, payload, coalesce=coalesce)
    print_out(f"Event '{name}' dispatched! Coalescing enabled: {str(coalesce).lower()}")


def _name_and_payload(flags: Flags, subject: str) -> tuple[str, bytes | None]:
    """Return the name and the optional payload from the positional arguments.

    Raises UsageError unless there are one or two. `subject` ("An event" or "A query") starts the error message.
    """
    words = flags.positional
    if not words:
        raise UsageError(f"{subject} name must be specified.")
    if len(words) > 2:
        raise UsageError("Too many command line arguments. Only a name and payload must be specified.")
    return words[0], to_bytes(words[1]) if len(words) == 2 else None


def run_query(flags: Flags) -> None:
    """Run `serf query`: send a query and print the acks and responses until its deadline."""
    tags = flags.get_tags("tag")
    name, payload = _name_and_payload(flags, "A query")
    relay_factor = flags.get("relay-factor", 0)
    if not 0 <= relay_factor <= RELAY_FACTOR_MAX:
        raise CommandFailed(f"Relay factor must be between 0 and {RELAY_FACTOR_MAX}")
    ack = not flags.get("no-ack", False)
    is_json = wants_json(flags)
    with connect(flags) as client:
        query = client.query(
            name,
            payload,
            nodes=flags.get_list("node"),
            tags=tags,
            ack=ack,
            relay_factor=relay_factor,
            timeout_s=flags.get("timeout", 0.0),
            whole_values=False,
        )
        try:
            if is_json:
                _print_query_json(query)
            else:
                _print_query_text(name, query, ack)
        except KeyboardInterrupt:
            raise CommandFailed("") from None


def _answers_until_disconnect(query: Query) -> Iterator[Answer]:
    """Yield the query's acks and responses until it ends or the connection to the agent is lost."""
    try:
        yield from query
    except ConnectionLost:
        pass


def _print_query_text(name: str, query: Query, ack: bool) -> None:
    """Print each ack and response as it arrives, and then the totals. `ack` says whether acks were requested."""
    print_out(f"Query '{name}' dispatched")
    for answer in _answers_until_disconnect(query):
        if answer.ack:
            print_out(f"Ack from '{answer.node}'")
        else:
            payload = _payload_text(answer).removesuffix("\n")
            print_out(f"Response from '{answer.node}': {payload}")
    if ack:
        print_out(f"Total Acks: {len(query.acked)}")
    print_out(f"Total Responses: {len(query.answered)}")


def _print_query_json(query: Query) -> None:
    """Wait for the query to end, and then print its acks and responses as one JSON object."""
    responses = {answer.node: _payload_text(answer) for answer in _answers_until_disconnect(query) if not answer.ack}
    print_json({"Acks": list(query.acked) or None, "Responses": dict(sorted(responses.items()))})


def _payload_text(answer: Answer) -> str:
    """Return the payload of a response as text, or "" if it has none."""
    return to_text(answer.payload or b"")


# Reachability

MISSING_ACKS_HINT = "This could mean Serf gossip packets are being lost due to a misconfiguration or network issue."
EXTRA_ACKS_HINT = "Members considered failed have responded: the network may disturb failure detection."
TROUBLESHOOTING_TIPS = """
Troubleshooting tips:
* Ensure that the bind addr:port is accessible by all other nodes
* If an advertise address is set, ensure it routes to the bind address
* Check that no nodes are behind a NAT
* If nodes are behind firewalls or iptables, check that Serf traffic is permitted (UDP and TCP)
* Verify networking equipment is functional"""


def run_reachability(flags: Flags) -> None:
    """Run `serf reachability`: ping all members with a query, and compare the acks with the live members."""
    verbose = flags.get("verbose", False)
    with connect(flags) as client:
        members = client.members()
        live = [member.name for member in members if member.status == "alive"]
        print_out(f"Total members: {len(members)}, live members: {len(live)}")
        started_at = last_ack_at = monotonic()
        reached: list[str] = []
        try:
            print_out("Starting reachability test...")
            for answer in _answers_until_disconnect(client.query(PING_QUERY)):
                last_ack_at = monotonic()
                if verbose:
                    print_out(f"\tAck from '{answer.node}'")
                reached.append(answer.node)
        except KeyboardInterrupt:
            raise CommandFailed("Test interrupted") from None
    if verbose:
        print_out(
            f"Query time: {monotonic() - started_at:.2f} sec, time to last response: {last_ack_at - started_at:.2f} sec"
        )
    _report_reachability(live, reached)


def _report_reachability(live: list[str], reached: list[str]) -> None:
    """Print the result of the reachability test, or raise it as CommandFailed.

    `live` are the names of the live members, and `reached` the senders of the acks. The test passes if their numbers
    are equal.
    """
    if len(reached) == len(live):
        print_out("Successfully contacted all live nodes")
        return
    if len(reached) > len(live):
        print_out("Received more acks than live nodes! Acks from non-live nodes:")
        names = [name for name in reached if name not in live]
        hint = EXTRA_ACKS_HINT
    else:
        print_out("Received less acks than live nodes! Missing acks from:")
        names = [name for name in live if name not in reached]
        hint = MISSING_ACKS_HINT
    raise CommandFailed("\n".join((*(f"\t{name}" for name in names), hint, TROUBLESHOOTING_TIPS)))


# Keys

KEY_BYTES = 32
"""The size of the key that `serf keygen` generates."""
_KEY_ACTIONS = {
    # flag: (message before the request, message after success, prefix of an error)
    "install": ("Installing key on all members", "Successfully installed key!", "Error installing key"),
    "use": ("Changing primary key on all members", "Successfully changed primary key!", "Error changing primary key"),
    "remove": ("Removing key on all members", "Successfully removed key!", "Error removing key"),
    "list": (
        "Asking all members for installed keys",
        "Keys gathered, listing cluster keys...",
        "Failed to gather member keys",
    ),
}


def run_keys(flags: Flags) -> None:
    """Run `serf keys`: install, use, remove or list encryption keys on all members."""
    chosen = [name for name in _KEY_ACTIONS if flags.given.get(name)]
    if not chosen:
        raise UsageError("")
    if len(chosen) > 1:
        raise CommandFailed("Only one of -install, -use, -remove, or -list allowed")
    action = chosen[0]
    start_message, success_message, error_prefix = _KEY_ACTIONS[action]
    if action == "list":
        _require_private_output()
    with connect(flags) as client:
        print_out(f"==> {start_message}...")
        change = {"install": client.install_key, "use": client.use_key, "remove": client.remove_key}
        try:
            result = client.list_keys() if action == "list" else change[action](flags.get(action, ""))
        except ClientError as error:
            raise CommandFailed(f"\n{error_prefix}: {error}") from None
    if result.error:
        if result.messages:
            print_out(
                format_columns([f"failed: | {node} | {result.messages[node]}" for node in sorted(result.messages)])
            )
        raise CommandFailed(f"\n{error_prefix}: {result.error}")
    print_out(f"==> {success_message}")
    if action == "list":
        print_out(
            "\n" + format_columns([f"{key} | [{count}/{result.nodes}]" for key, count in sorted(result.keys.items())])
        )


def run_keygen() -> None:
    """Run `serf keygen`: print a new random encryption key in base64."""
    from binascii import b2a_base64

    _require_private_output()
    print_out(b2a_base64(os.urandom(KEY_BYTES), newline=False).decode())


def _require_private_output() -> None:
    """Close the file that the output is redirected to, because it will contain keys. Raises CommandFailed."""
    from gossipd.files.secret_output import close_output_to_others  # Most commands do not need its imports.

    if error := close_output_to_others():
        print_err(f"Error: {error}")  # On standard output, it could be taken for the key.
        raise CommandFailed("")


# Monitor

MONITOR_ENDED = "\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed."


def run_monitor(flags: Flags) -> None:
    """Run `serf monitor`: print the agent's log and events until Ctrl-C is pressed or the agent goes away."""
    level = flags.get("log-level", "INFO").upper()
    with connect(flags) as client:
        try:
            for index, record in client.follow(("stream", {"Type": "*"}), ("monitor", {"LogLevel": level})):
                if index == 0:
                    print_out(_format_event(record))
                else:
                    print_out(str(record.get("Log") or "").removesuffix("\n"))
        except KeyboardInterrupt:
            pass
        except ConnectionLost:
            raise CommandFailed(MONITOR_ENDED) from None


def _format_event(record: dict[str, Any]) -> str:
    """Format an event record as the "Event Info:" block of `serf monitor`, with each value in JSON."""
    from json import dumps  # This import takes 2 ms, and most commands do not need it.

    return "\n".join(
        ["Event Info:", *(f"\t{key}: {dumps(value, default=_bytes_to_text)}" for key, value in record.items())]
    )


def _bytes_to_text(value: bytes) -> str:
    """Convert a payload or address to text for JSON, which has no bytes type. Invalid UTF-8 is escaped."""
    return value.decode("utf-8", "backslashreplace")


COMMANDS = {
    # command: (its function, Serf's prefix for the message of a failed RPC call)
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
