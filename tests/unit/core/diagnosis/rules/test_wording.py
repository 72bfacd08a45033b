"""Rules that hold for every template of the diagnosis."""

from __future__ import annotations

import re
from string import Formatter

import pytest

from gossipd.core.diagnosis.paths import path
from gossipd.core.diagnosis.rules import wording
from gossipd.model.health.advice import AdvicePart, advise, command
from gossipd.model.health.troubles import Reason, TroubleCause


def templates_in(value):
    if isinstance(value, Reason) or (isinstance(value, tuple) and value and isinstance(value[0], AdvicePart)):
        yield value
    elif isinstance(value, dict | wording.Explanation):
        for item in value.values() if isinstance(value, dict) else value:
            yield from templates_in(item)


TEMPLATES = list(templates_in({name: value for name, value in vars(wording).items() if name.isupper()}))


def test_every_command_follows_a_colon_and_no_prose_hides_one():
    advice = [wording.fill(one, "ann", ("10.0.0.1", 1), 2) for one in TEMPLATES if not isinstance(one, Reason)]
    assert len(advice) > 40
    for parts in advice:
        assert not parts[0].is_command and not parts[-1].text.endswith(":")
        for before, part in zip(parts, parts[1:], strict=False):
            assert part.is_command == before.text.endswith(":"), parts
        assert not any("run: " in part.text or "{" in part.text for part in parts), parts


def test_a_plural_has_the_same_values_as_its_singular_and_no_singular_verb():
    reasons = [one for one in TEMPLATES if isinstance(one, Reason)]
    assert len(reasons) > 40
    for reason in reasons:
        fields = [{name for _, name, _, _ in Formatter().parse(text)} for text in (reason.singular, reason.for_several)]
        assert fields[0] == fields[1], reason
        if reason is not wording.LISTED:  # A test that has passed is shown for one member only.
            assert not re.match(r"(has|does|sends|runs|responds|receives|lists) ", reason.for_several), reason


@pytest.mark.parametrize(
    ("line", "filled", "advice_member"),
    [
        ("ssh {name}", "ssh 'a b'", "a b"),
        ("ping {host}", "ping 10.0.0.1", "a b"),
        ("ss {port} {own_port}", "ss 1 2", ""),
    ],
)
def test_a_trouble_says_whether_its_advice_is_about_its_first_member(line, filled, advice_member):
    template = advise("run:", command(line))
    trouble = wording.member_trouble(
        TroubleCause.TCP, ("a b", "c"), 1.0, Reason("is", "are"), template, ("10.0.0.1", 1), 2
    )
    assert (trouble.reason, trouble.advice_parts[1], trouble.advice_member) == ("are", command(filled), advice_member)


def test_the_advice_for_a_pair_quotes_both_names():
    assert wording.about_pair("a b", "-c") == advise("on 'a b', run:", command("gossipctl reachability -- -c"))


@pytest.mark.parametrize(
    ("cause", "commands"),
    [
        (TroubleCause.CRASH, ["journalctl -eu gossipd; systemctl start gossipd"]),
        (TroubleCause.DOWN, ["ping {host}"]),
        (TroubleCause.KEY, ["gossipctl keys list"]),
        (TroubleCause.LOSS, ["ping -c 100 {host}"]),
        (TroubleCause.OVERLOAD, ["uptime; systemctl show -p CPUQuotaPerSecUSec gossipd; top"]),
        (TroubleCause.PACKET_SIZE, ["tracepath {host}"]),
        (TroubleCause.SLOW, ["ping {host}"]),
        (TroubleCause.TCP, []),
    ],
)
def test_the_advice_about_a_member_has_the_command_that_fits_the_cause(cause, commands):
    assert [part.text for part in wording.about_member(path.Test.PING, cause, None) if part.is_command] == commands


@pytest.mark.parametrize(
    ("cause", "for_member", "for_this_machine"),
    [
        ("advertise", "on {name}, set network.advertise", "also forward port {own_port}"),
        ("loss", "check the link of {name}", "ip -s link; ping -c 100 {host}"),
        ("own firewall", "allow outgoing UDP to port {port}", "allow outgoing UDP to port {port}"),
        ("packet size", "correct the MTU on the way", "ip link; tracepath {host}"),
        ("rejected", "the same network.cluster", "the same network.cluster"),
        ("slow", "check the load on {name}", "check the load on this machine"),
        (
            "udp here",
            "port {port} in the firewalls of {name} and of this machine",
            "port {own_port} in both directions",
        ),
    ],
)
def test_advice_names_the_end_of_the_path_that_is_at_fault(cause, for_member, for_this_machine):
    for about, expected in ((wording.about_member, for_member), (wording.about_this_machine, for_this_machine)):
        assert any(expected in part.text for part in about(path.Test.PING, TroubleCause(cause), None))


@pytest.mark.parametrize(
    ("cause", "line"),
    [
        ("disk", "df -h; gossipctl status"),
        ("flapping", "gossipctl status; journalctl -eu gossipd"),
        ("handler", "gossipctl status; journalctl -e -u gossipd -u gossipd-handlers"),
        ("restart", "systemctl restart gossipd"),
        ("name", "gossipctl status"),
    ],
)
def test_a_trouble_that_a_member_reports_is_examined_on_that_member(cause, line):
    assert wording.about_shared_trouble(TroubleCause(cause)) == advise("on {name}, run:", command(line))
