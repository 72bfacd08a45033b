"""Finding an invitation in pasted text."""

from __future__ import annotations

import pytest

from gossipd.ctl.commands.invite.pasted_text import extract_invitation

SECRET = "kvejx0hza0cmhdcg6gzrx0teen"


@pytest.mark.parametrize(
    "address",
    ["10.0.0.5", "[fd00::5]:7947", "fd00::5", "::1", "fe80::1%eth0", "ip-10-0-12-142.eu-central-1.compute.internal"],
)
@pytest.mark.parametrize(
    "message",
    [
        "{}.",
        "`{}`",
        "```\n{}\n```",
        "\u201c{}\u201d,",
        "({})",
        "<{}>",
        "*{}*",
        "_{}_",
        "{}\u200b",
        "\ufeff{}\r\n",
        "Please type: `sudo gossipctl accept '{}'`. Thanks!",
        "> gossipctl accept\u00a0{}\u3002",
        "http://{}",
        "Here: {}",
        "1. /usr/bin/gossipctl accept --timeout 5 {} (and/or ask me)",
        "gossipctl accept \\\n  {}",
    ],
)
def test_an_invitation_is_found_in_a_chat_message(address, message):
    assert extract_invitation(message.format(f"{address}/{SECRET}")) == f"{address}/{SECRET}"


@pytest.mark.parametrize("wrap", ["\n", "\r\n> ", " ", "\u00ad", " \\\n"])
@pytest.mark.parametrize(
    ("command", "address"),
    [
        ("gossipctl accept ", "10.0.0.5:7947"),
        ("gossipctl accept ", "web-1.example"),
        ("", "10.0.0.5"),
        ("", "[fd00::5]"),
        ("", "2001:db8::5"),
    ],
)
def test_an_invitation_may_be_wrapped_anywhere(command, address, wrap):
    line = f"{address}/{SECRET}"
    assert {extract_invitation(command + line[:at] + wrap + line[at:]) for at in range(len(line))} == {line}


@pytest.mark.parametrize(
    "text",
    [
        "gossipctl accept -o json 10.0.0.5",
        "run gossipctl accept with 10.0.0.5",
        "please use 10.0.\n0.5",
        "in step 1 10.0.0.5",
    ],
)
def test_words_before_a_numeric_address_are_not_part_of_it(text):
    assert extract_invitation(f"{text}/{SECRET}.") == f"10.0.0.5/{SECRET}"


@pytest.mark.parametrize("wrap", ["\n", "\n> ", " "])
@pytest.mark.parametrize("command", ["", "Hello, run gossipctl accept ", "at 10:15:00, "])
@pytest.mark.parametrize(
    "addresses", ["192.168.56.2,10.0.2.15", "[fd00::5]:80,[fd01::5]:80", "fd00::1,fd01::2,fd02::3"]
)
def test_all_addresses_of_an_invitation_are_extracted(addresses, command, wrap):
    line = f"{addresses}/{SECRET}"
    places = range(addresses.index(",") if command.startswith("at") else 0, len(line))
    assert {extract_invitation(command + line[:at] + wrap + line[at:]) for at in places} == {line}


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (f"10.0.0.4/{SECRET} or rather 10.0.0.5/{SECRET}", f"10.0.0.5/{SECRET}"),
        (f"web\u20111/{SECRET}", f"web-1/{SECRET}"),
        (f"10.0.0.5\uff0f{SECRET}.", f"10.0.0.5/{SECRET}"),
        (f"gossipctl accept --json web1/{SECRET}", f"web1/{SECRET}"),
        (f"{'a' * 301}/{SECRET}.", f"{'a' * 300}/{SECRET}"),
        (f"10.0.0.1, then 10.0.0.2,10.0.0.3/{SECRET}", f"10.0.0.2,10.0.0.3/{SECRET}"),
        ("and/or '10.0.0.5/short' please", "10.0.0.5/short"),
        (f"(10.0.0.5/{SECRET}x)", f"(10.0.0.5/{SECRET}x)"),
        ("no invitation", ""),
        (f"gossipctl accept -o json web1/{SECRET}", f"web1/{SECRET}"),
        (f"[FD00::5]:80/{SECRET.upper()}.", f"[FD00::5]:80/{SECRET.upper()}"),
        (f"10.0.0.5/{SECRET[:9]}\n | > {SECRET[9:]}.", f"10.0.0.5/{SECRET}"),
        (f"10.0.0.5/{SECRET[:9]}-\n{SECRET[9:]}.", f"10.0.0.5/{SECRET[:9]}-{SECRET[9:]}"),
        (f"10.0.0.5/{SECRET} (/{SECRET[::-1]})", f"10.0.0.5/{SECRET}"),
        (f"10.0.0.4,web1/{SECRET}.", f"web1/{SECRET}"),
        (f"version 1.2,10.0.0.5/{SECRET}.", f"10.0.0.5/{SECRET}"),
        (f"1:2:3:4:5:6:7:8,fd00::5/{SECRET}.", f"1:2:3:4:5:6:7:8,fd00::5/{SECRET}"),
        (f"please use web1/{SECRET}", f"web1/{SECRET}"),
        (f"use 10. 0. 0.5/{SECRET}", f"10.0.0.5/{SECRET}"),
        (f"use 10. 0. 0. 5/{SECRET}", f"5/{SECRET}"),
        (f"/{SECRET}", f"/{SECRET}"),
        (
            ",".join(f"10.0.0.{host}" for host in range(8)) + f"/{SECRET}.",
            ",".join(f"10.0.0.{host}" for host in range(8)) + f"/{SECRET}",
        ),
    ],
)
def test_what_is_extracted_from_unusual_text(text, found):
    assert extract_invitation(text) == found
