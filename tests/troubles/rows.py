"""The rows of the table: a fault, its repair, and what each observer should say.

To add a row, append a `Row` to one of the lists. Derive its expectations from the fault, by asking which causes are
true of it, and never from what gossipd currently says. The machines are described in cluster.py.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from gossipd.model.health.troubles import TroubleCause as Cause
from tests.support.processes import GOSSIP_PORT
from tests.troubles import faults
from tests.troubles.cluster import DAEMONS, KEY, MEMBERS, NEW_KEY, SERF, SPARE, Cluster
from tests.troubles.scoring import Expectation

Action = Callable[[Cluster], object]
Expected = Mapping[str, Expectation]  # by observer; one that is not listed should say that all is well
Causes = Collection[Cause]
OTHER_PORT = 7980


def nothing(cluster: Cluster) -> None:
    pass


@dataclass(frozen=True)
class Row:
    name: str
    fault: Action = nothing
    repair: Action | None = None
    expected: Expected = field(default_factory=dict)  # empty if the row is harmless
    early: Expected | None = None  # replaces `expected` at the first question
    # A member's recent failures remain a fact after the repair, although they no longer call for action.
    after_repair: Expectation = Expectation(["g3"], vague=[Cause.FLAPPING])
    prepare: Action = nothing  # runs before any agent starts
    newcomers: tuple[str, ...] = ()  # the daemons that `fault` starts
    not_asked: tuple[str, ...] = ()  # daemons that may exit at any moment while the fault lasts
    gone: tuple[str, ...] = ()  # the machines for which `forget` is acceptable advice
    aliases: Mapping[str, str] = field(default_factory=dict)  # the machines that further addresses stand for
    members: int = len(MEMBERS)
    members_after_repair: int = len(MEMBERS)
    ipv6: bool = False
    port: int = GOSSIP_PORT


def all_blame(machine: str, right: Causes, vague: Causes = ()) -> dict[str, Expectation]:
    """Expect every observer to blame `machine`."""
    return dict.fromkeys(DAEMONS, Expectation([machine], right, vague))


def g3_says(right: Causes, vague: Causes = ()) -> dict[str, Expectation]:
    """Expect g3 to blame itself. Merge this into `all_blame` where the fault looks different from the inside."""
    return {"g3": Expectation(["g3"], right, vague)}


def between(one: str, other: str, right: Mapping[str, Causes], vague: Causes = ()) -> dict[str, Expectation]:
    """Expect two members to blame either end of their path, with the causes that `right` has for each of them.

    The third may say the same as either, or that all is well.
    """
    pair = (one, other)
    third = Expectation(pair, [*right[one], *right[other]], vague, optional=True)
    return {name: Expectation(pair, right[name], vague) if name in pair else third for name in DAEMONS}


def optional(expected: Expected) -> dict[str, Expectation]:
    return {observer: replace(one, optional=True) for observer, one in expected.items()}


def saying(words: str, expected: Expected) -> dict[str, Expectation]:
    """Require `words` from the observers that must report the fault."""
    return {observer: one if one.optional else replace(one, words=words) for observer, one in expected.items()}


def firewall(name: str, rule: str, expected: Expected) -> Row:
    """Return a row whose fault is one rule in the firewall of g3."""
    return Row(name, lambda cluster: cluster.firewall("g3", rule), Cluster.open_firewalls, expected)


# A member that cannot be reached is declared dead and refutes that, or is refused as a newcomer.
UNREACHABLE_SYMPTOMS = (Cause.FLAPPING, Cause.REJECTED)
WRONG_ADDRESS = all_blame("g3", [Cause.ADVERTISE], [Cause.UNREACHABLE, *UNREACHABLE_SYMPTOMS])


def behind_nat(name: str, expected: Expected, *, forwarded: bool, advertised: bool) -> Row:
    return Row(
        name,
        partial(faults.join_from_behind_nat, forwarded=forwarded, advertised=advertised),
        faults.repair_nat if expected else None,
        expected,
        prepare=faults.put_behind_nat,
        newcomers=("g3",),
        aliases={faults.PRIVATE_HOST: "g3"},
    )


ADDRESSES = [
    behind_nat("nat", WRONG_ADDRESS, forwarded=False, advertised=False),
    behind_nat("nat-forwarded", WRONG_ADDRESS, forwarded=True, advertised=False),
    # The router lets in UDP from the members that g3 has sent to, but no connection.
    behind_nat(
        "nat-advertised",
        all_blame("g3", [Cause.TCP, Cause.UNREACHABLE], UNREACHABLE_SYMPTOMS),
        forwarded=False,
        advertised=True,
    ),
    Row(
        "docker0",
        lambda cluster: faults.join_advertising(cluster, faults.DOCKER_HOST),
        lambda cluster: cluster.restart("g3"),
        WRONG_ADDRESS,
        prepare=faults.install_docker,
        newcomers=("g3",),
        aliases={faults.DOCKER_HOST: "g3"},
    ),
    Row(
        "vrrp",
        lambda cluster: faults.move_vrrp_address(cluster, "g3", "g2"),
        lambda cluster: faults.move_vrrp_address(cluster, "g2", "g3"),
        all_blame("g3", [Cause.ADVERTISE, Cause.ADDRESS], [Cause.UNREACHABLE, *UNREACHABLE_SYMPTOMS]),
        prepare=faults.advertise_vrrp_address,
        aliases={faults.VRRP_HOST: "g3"},
    ),
    Row(
        "same-address",
        lambda cluster: faults.join_advertising(cluster, faults.VAGRANT_HOST, DAEMONS),
        faults.advertise_own_addresses,
        dict.fromkeys(DAEMONS, Expectation(DAEMONS, [Cause.ADVERTISE], [Cause.UNREACHABLE, *UNREACHABLE_SYMPTOMS])),
        after_repair=Expectation(DAEMONS, vague=[Cause.FLAPPING]),
        prepare=faults.give_all_the_same_address,
        newcomers=DAEMONS,
        aliases={faults.VAGRANT_HOST: "g3"},
    ),
    # g3 receives nothing at all, so it cannot tell this fault from any other kind of isolation.
    Row(
        "duplicate-address",
        faults.duplicate_address,
        faults.remove_duplicate_address,
        all_blame("g3", [Cause.UNREACHABLE, Cause.ADDRESS], UNREACHABLE_SYMPTOMS)
        | g3_says([Cause.ISOLATED, Cause.UNREACHABLE, Cause.ADDRESS]),
    ),
    *(
        Row(
            f"address-taken-{name}",
            partial(faults.replace_machine, key=key),
            expected=saying("address", all_blame("g3", causes)),
            not_asked=(SPARE,),
            gone=("g3",),
        )
        for name, key, causes in (
            ("no-daemon", "", [Cause.CRASH, Cause.DOWN]),
            ("other-name", KEY, [Cause.RENAMED, Cause.UNREACHABLE]),
            ("other-key", NEW_KEY, [Cause.KEY]),
        )
    ),
]

# What the observers should say if g3 does not let in these protocols, from all members and from g2 alone. `udp there`
# on g3 itself is what the others found; `udp here` on another member would be false, since the packets of g3 arrive.
CLOSED_TO_ALL = {
    "udp": all_blame("g3", [Cause.UDP_THERE], [Cause.FLAPPING]) | g3_says([Cause.UDP_HERE, Cause.UDP_THERE]),
    "tcp": all_blame("g3", [Cause.TCP]),
    "both": all_blame("g3", [Cause.UNREACHABLE], [Cause.UDP_THERE, Cause.TCP, Cause.FLAPPING])
    | g3_says([Cause.UNREACHABLE], [Cause.UDP_HERE, Cause.UDP_THERE, Cause.TCP, Cause.ISOLATED, Cause.FLAPPING]),
}
CLOSED_TO_G2 = {
    "udp": between("g2", "g3", {"g2": [Cause.UDP_THERE], "g3": [Cause.UDP_HERE]}, [Cause.FLAPPING]),
    "tcp": between("g2", "g3", {"g2": [Cause.TCP], "g3": [Cause.TCP]}),
    # The connections that g3 opens still work, so all that it sees by itself is that no UDP arrives.
    "both": between(
        "g2",
        "g3",
        {"g2": [Cause.UNREACHABLE], "g3": [Cause.UNREACHABLE, Cause.UDP_HERE]},
        [Cause.UDP_THERE, Cause.TCP, Cause.FLAPPING],
    ),
}


def rejections() -> Iterator[Row]:
    """Yield a row for each kind of REJECT, with one protocol and with both, for all members and for one."""
    icmp = {"port": "icmp-port-unreachable", "host": "icmp-host-unreachable", "admin": "icmp-admin-prohibited"}
    variants = [(name, "udp", {"udp": kind}) for name, kind in icmp.items()]
    variants += [(name, "both", {"udp": kind, "tcp": kind}) for name, kind in icmp.items()]
    variants += [("reset", "tcp", {"tcp": "tcp-reset"}), ("reset", "both", {"udp": icmp["port"], "tcp": "tcp-reset"})]
    for name, closed, kinds in variants:
        for scope, source, expected in (("all", "", CLOSED_TO_ALL), ("pair", "g2", CLOSED_TO_G2)):
            fault = partial(faults.reject, kinds=kinds, source=source)
            yield Row(f"reject-{name}-{closed}-{scope}", fault, Cluster.open_firewalls, expected[closed])


FIREWALLS = [
    firewall("tcp-in", f"INPUT -p tcp --dport {GOSSIP_PORT} -j DROP", CLOSED_TO_ALL["tcp"]),
    firewall(
        "tcp-out", f"OUTPUT -p tcp --dport {GOSSIP_PORT} -j DROP", all_blame("g3", [Cause.TCP, Cause.OWN_FIREWALL])
    ),
    replace(firewall("udp-in-other-port", "INPUT -p udp -j DROP", CLOSED_TO_ALL["udp"]), port=OTHER_PORT),
    firewall(
        "own-firewall",
        "OUTPUT -p udp -j DROP",
        all_blame("g3", [Cause.UDP_HERE, Cause.OWN_FIREWALL]) | g3_says([Cause.OWN_FIREWALL]),
    ),
    # Both directions are closed, so either description of the UDP path is true.
    Row(
        "udp-pair",
        faults.close_udp_between_two,
        Cluster.open_firewalls,
        saying("the path", between("g2", "g3", dict.fromkeys(("g2", "g3"), (Cause.UDP_HERE, Cause.UDP_THERE)))),
    ),
    Row("long-connections", faults.cut_long_connections, Cluster.open_firewalls, CLOSED_TO_ALL["tcp"]),
    *rejections(),
    Row(
        "ipv6-reject-admin-both-all",
        partial(faults.reject, kinds=dict.fromkeys(("udp", "tcp"), "icmp6-adm-prohibited")),
        Cluster.open_firewalls,
        CLOSED_TO_ALL["both"],
        ipv6=True,
    ),
]

LOSSY = all_blame("g3", [Cause.LOSS], [Cause.FLAPPING])
BLACK_HOLE = Row(
    "mtu-black-hole",
    lambda cluster: cluster.limit_mtu("g3", 1280),
    lambda cluster: cluster.limit_mtu("g3", 1500),
    all_blame("g3", [Cause.PACKET_SIZE], [Cause.TCP]),
)

LINKS = [
    Row("loss-10", partial(faults.lose_packets, share=0.1), Cluster.open_firewalls, LOSSY),
    Row("loss-30", partial(faults.lose_packets, share=0.3), Cluster.open_firewalls, LOSSY),
    Row(
        "round-trip-600ms",
        lambda cluster: cluster.delay("g3", 0.3),
        lambda cluster: cluster.remove_delay("g3"),
        all_blame("g3", [Cause.SLOW], [Cause.FLAPPING]),
    ),
    BLACK_HOLE,
    replace(BLACK_HOLE, name="ipv6-mtu-black-hole", ipv6=True),
    Row(
        "cut-cable",
        lambda cluster: cluster.unplug("g3"),
        lambda cluster: cluster.plug("g3"),
        all_blame("g3", [Cause.DOWN]) | g3_says([Cause.ISOLATED]),
        gone=("g3",),
    ),
]

# The pause is over when the questions begin. The others may mention it, and g3 must while it is recent.
AFTER_PAUSE = all_blame("g3", [Cause.FLAPPING, Cause.OWN_OVERLOAD])

# A throttled daemon may still pass all tests, and then all is well.
THROTTLED = optional(all_blame("g3", [Cause.OVERLOAD, Cause.OWN_OVERLOAD], [Cause.FLAPPING]))
POWER_CUTS = saying("losing power", all_blame("g3", [Cause.FLAPPING]))

PROCESSES = [
    *(
        Row(
            f"throttled-{percent}",
            partial(faults.limit, controller="cpu", value=round(100 / percent)),
            lambda cluster: cluster.limits.close(),
            THROTTLED,
            after_repair=Expectation(["g3"], vague=[Cause.FLAPPING, Cause.OVERLOAD]),
        )
        for percent in (0.5, 1, 2)
    ),
    Row(
        "no-more-processes",
        faults.forbid_processes,
        faults.allow_processes,
        saying("no more processes", all_blame("g3", [Cause.RESOURCES], [Cause.HANDLER])),
        prepare=faults.add_failing_handler,
    ),
    Row(
        "failed-restart",
        lambda cluster: cluster.stop("g3"),
        lambda cluster: cluster.start("g3"),
        saying("journalctl", all_blame("g3", [Cause.CRASH])),
    ),
    Row("two-power-cuts", faults.cut_power_twice, expected=optional(POWER_CUTS), early=POWER_CUTS),
    Row(
        "socket-removed",
        lambda cluster: cluster.agents["g3"].socket.unlink(),
        lambda cluster: cluster.restart("g3"),
        saying("systemctl restart", all_blame("g3", [Cause.SUBSYSTEM])),
        not_asked=("g3",),
    ),
    Row(
        "crash",
        lambda cluster: cluster.agents["g3"].kill(),
        lambda cluster: cluster.start("g3"),
        all_blame("g3", [Cause.CRASH]),
        gone=("g3",),
    ),
    Row(
        "serf-crash",
        lambda cluster: cluster.agents[SERF].kill(),
        lambda cluster: cluster.agents[SERF].start([cluster["g1"].host]),
        all_blame(SERF, [Cause.CRASH]),
        after_repair=Expectation(),
        gone=(SERF,),
    ),
    Row(
        "crash-loop",
        faults.crash_again_and_again,
        faults.keep_running,
        all_blame("g3", [Cause.FLAPPING, Cause.CRASH]) | g3_says([Cause.FLAPPING]),
    ),
    Row(
        "paused",
        lambda cluster: cluster.pause("g3"),
        lambda cluster: cluster.resume("g3"),
        all_blame("g3", [Cause.OVERLOAD]),
    ),
    Row(
        "serf-paused",
        lambda cluster: cluster.pause(SERF),
        lambda cluster: cluster.resume(SERF),
        all_blame(SERF, [Cause.OVERLOAD]),
        after_repair=Expectation([SERF], vague=[Cause.FLAPPING]),
    ),
    Row(
        "resumed",
        faults.pause_briefly,
        expected=optional(AFTER_PAUSE),
        early=optional(AFTER_PAUSE) | g3_says([Cause.OWN_OVERLOAD]),
    ),
    Row(
        "cloned-machine",
        faults.start_clone,
        faults.rename_clone,
        all_blame("g3", [Cause.NAME]),
        not_asked=(SPARE,),
        members_after_repair=len(MEMBERS) + 1,
    ),
]

# `stranger` is the same finding as `key`, for a machine that is not a member.
WRONG_KEY = all_blame("g3", [Cause.KEY, Cause.STRANGER], [Cause.REJECTED]) | g3_says([Cause.OWN_KEY], [Cause.SEEDS])


def rotation(name: str, switched: tuple[str, ...], expected: Expected) -> Row:
    """Return a row in which g3 joins with only the old key, while the members in `switched` use the new one."""
    return Row(
        name,
        lambda cluster: cluster.start("g3"),
        lambda cluster: cluster.restart("g3", keys=(NEW_KEY, KEY)),
        expected,
        prepare=partial(faults.stop_rotation_halfway, switched=switched),
        newcomers=("g3",),
    )


KEYS = [
    Row(
        "wrong-key",
        lambda cluster: cluster.restart("g3", keys=[NEW_KEY]),
        lambda cluster: cluster.restart("g3"),
        WRONG_KEY,
    ),
    Row("no-key", lambda cluster: cluster.restart("g3", keys=[]), lambda cluster: cluster.restart("g3"), WRONG_KEY),
    rotation(
        "rotation-all-switched",
        ("g1", "g2", SERF),
        all_blame("g3", [Cause.KEY, Cause.STRANGER], [Cause.UNREACHABLE, *UNREACHABLE_SYMPTOMS])
        | g3_says([Cause.OWN_KEY], [Cause.SEEDS]),
    ),
    rotation(
        "rotation-one-switched",
        ("g1",),
        between(
            "g1",
            "g3",
            {"g1": [Cause.KEY, Cause.STRANGER], "g3": [Cause.OWN_KEY, Cause.KEY, Cause.STRANGER]},
            [Cause.UNREACHABLE, *UNREACHABLE_SYMPTOMS],
        ),
    ),
]

BAD_HANDLER = all_blame("g3", [Cause.HANDLER])

HANDLERS = [
    Row("handler-fails", faults.break_handler, faults.repair_handler, BAD_HANDLER, prepare=faults.add_failing_handler),
    Row(
        "handler-times-out",
        faults.break_handler,
        faults.repair_handler,
        BAD_HANDLER,
        prepare=partial(faults.add_hanging_handler, timeout="4s"),
    ),
    # At the first question, the script cannot be told from one that is merely slow.
    Row(
        "stuck-queue",
        faults.break_handler,
        faults.repair_handler,
        BAD_HANDLER,
        early=optional(BAD_HANDLER),
        prepare=partial(faults.add_hanging_handler, timeout="1h"),
    ),
    Row("stale-file", faults.make_file_stale, faults.repair_template, BAD_HANDLER, prepare=faults.add_render_handler),
]

FEATURES = [
    Row(
        "service-drained",
        faults.drain_database,
        lambda cluster: cluster.agents["g3"].set_tags({}, ["service:db"]),
        all_blame("g3", [Cause.OUTAGE]),
    ),
    Row(
        "service-shut-down",
        faults.shut_database_down,
        lambda cluster: cluster.gossipctl("g1", "forget", "g3"),
        all_blame("g3", [Cause.OUTAGE]),
        gone=("g3",),
        members_after_repair=len(MEMBERS) - 1,
    ),
    # Nothing tells g1 that the other half exists.
    Row(
        "two-halves",
        faults.start_second_half,
        Cluster.unite,
        {name: Expectation([name], [Cause.UNREACHED_SEED]) for name in ("g2", "g3")},
        newcomers=("g2", "g3"),
        members=2,
    ),
    Row(
        "wrong-clock",
        lambda cluster: cluster.restart("g3", handler=faults.signed_handler(cluster), prelude=faults.CLOCK_AHEAD),
        lambda cluster: cluster.restart("g3", handler=faults.signed_handler(cluster)),
        all_blame("g3", [Cause.CLOCK]),
        prepare=faults.accept_signed_commands,
    ),
    Row(
        "signers-removed",
        lambda cluster: faults.signers_file(cluster).unlink(),
        faults.create_signer,
        BAD_HANDLER,
        prepare=faults.accept_signed_commands,
    ),
]

HARMLESS = [
    Row("unused-clock", lambda cluster: cluster.restart("g3", prelude=faults.CLOCK_AHEAD)),
    Row("healthy"),
    Row("ipv6-healthy", ipv6=True),
    Row("other-port", port=OTHER_PORT),
    Row("loss-1", partial(faults.lose_packets, share=0.01, machines=MEMBERS)),
    Row("restart", lambda cluster: cluster.restart("g3")),
    Row("leave", faults.leave, members=len(MEMBERS) - 1),
    Row("multi-homed", prepare=lambda cluster: cluster.second_network("eth1", "10.48.0")),
    Row("mtu-fragmented", partial(faults.lower_every_mtu, mtu=1280)),
    behind_nat("nat-forwarded-advertised", {}, forwarded=True, advertised=True),
    # In these two rows the daemons choose their addresses themselves, and must not keep the obvious choice.
    Row(
        "same-address-automatic",
        lambda cluster: cluster.start(*DAEMONS),
        prepare=faults.give_all_the_same_address,
        newcomers=DAEMONS,
    ),
    Row(
        "vrrp-automatic",
        lambda cluster: faults.move_vrrp_address(cluster, "g3", "g2"),
        prepare=faults.hold_vrrp_address_without_default_route,
    ),
]

ROWS = {row.name: row for row in (*ADDRESSES, *FIREWALLS, *LINKS, *PROCESSES, *KEYS, *HANDLERS, *FEATURES, *HARMLESS)}
