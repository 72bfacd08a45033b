"""Lookups through a resolver that searches like glibc. tests/processes/test_name_resolvers.py has the real ones."""

from __future__ import annotations

import itertools
import socket
import time
from socket import EAI_AGAIN, EAI_NODATA, EAI_NONAME

import pytest

from gossipd.daemon.net import name_lookup
from gossipd.daemon.net.name_lookup import QUERIES_MAX, QUERIES_TIME_MAX_S, NameLookup

A, B, OWN, WILD = "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.6.6.6"
V6, OWN_V6 = "fd00::1", "fd00::3"
FAILURES = EAI_AGAIN, EAI_NONAME, EAI_NODATA


@pytest.fixture(autouse=True)
def zone(monkeypatch, tmp_path):
    """Return the records by name, or by name and family: addresses, a function that returns them, or an error."""
    records = {}

    def answer(name, family):
        wildcard = [WILD] if name.endswith(".wild.") else EAI_NONAME
        return records.get((name, family), records.get(name, wildcard))

    def getaddrinfo(name, port, family=0, *, type):
        name = name.decode()
        forms = [name] if name.endswith(".") else [name, f"{name}.", f"{name}.corp.", f"{name}.wild."]
        answers = [answer(form, family) for form in forms]
        record = next((one for one in answers if not isinstance(one, int)), None)
        if record is None:
            raise socket.gaierror(answers[-1], "")
        return [(0, type, 0, "", (host, 0)) for host in (record() if callable(record) else record)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(name_lookup, "HOSTS", str(tmp_path / "hosts"))
    monkeypatch.setattr(name_lookup, "RESOLV_CONF", str(tmp_path / "resolv.conf"))
    (tmp_path / "resolv.conf").write_text("domain other\nsearch corp. wild # last\n")
    return records


def look_up(name, expected=(), own_host=OWN, any_works=True):
    return NameLookup(name).addresses(own_host, expected, any_works and bool(expected))


@pytest.mark.parametrize("error", FAILURES)
@pytest.mark.parametrize(
    ("name", "form"), [("db.example", "db.example."), ("db.eu", "db.eu.corp."), ("db", "db.corp.")]
)
def test_a_failure_never_leads_to_a_wildcard_even_after_a_restart(zone, name, form, error):
    lookup = NameLookup(name)
    zone[form] = [A]
    assert lookup.addresses(OWN, (), False) == {A}
    zone[form] = error
    for one, expected, any_works in (lookup, [A], True), (NameLookup(name), [A], False), (NameLookup(name), [], False):
        with pytest.raises(OSError):
            one.addresses(OWN, expected, any_works)
    zone[form] = [B]
    assert lookup.addresses(OWN, [A], True) == {B}


@pytest.mark.parametrize("error", FAILURES)
def test_a_failure_does_not_lead_to_a_namesake_in_a_search_domain(zone, error):
    lookup = NameLookup("db.example")
    zone |= {"db.example.": [A], "db.example.corp.": [B]}
    assert lookup.addresses(OWN, (), False) == {A}
    zone["db.example."] = error
    with pytest.raises(socket.gaierror):
        lookup.addresses(OWN, [A], False)


def test_after_a_restart_a_known_failure_leads_to_a_namesake_only_if_nothing_else_works(zone):
    zone |= {"db.example.": EAI_AGAIN, "db.example.corp.": [B]}
    with pytest.raises(socket.gaierror):
        look_up("db.example", [A])
    lookup = NameLookup("db.example")
    assert look_up("db.example", [B]) == lookup.addresses(OWN, [A], False) == {B}
    zone["db.example."] = [A]
    assert lookup.addresses(OWN, [B], True) == {A}


def test_a_wildcard_counts_for_the_first_form_and_hides_no_real_record(zone, tmp_path):
    zone["db.wild."] = [A]
    assert [look_up("db"), look_up("app.wild")] == [{A}, {WILD}]
    with pytest.raises(OSError, match="only a wildcard"):
        look_up("app")
    (tmp_path / "resolv.conf").write_text("search wild\n")
    assert look_up("app") == {WILD}
    (tmp_path / "resolv.conf").write_text("search corp\noptions ndots:5\n")
    assert look_up("app.wild") == {WILD}


@pytest.mark.parametrize(("options", "address"), [("", A), ("options rotate ndots:2", B)])
def test_ndots_decides_which_form_comes_first(zone, tmp_path, options, address):
    (tmp_path / "resolv.conf").write_text(f"search corp\n{options}\n")
    zone |= {"db.eu.": [A], "db.eu.corp.": [B]}
    assert look_up("db.eu") == {address}


def test_the_hosts_file_comes_first_for_as_long_as_it_has_the_name(zone, tmp_path):
    lookup = NameLookup("db.example")
    zone |= {"db.example": [B], "db.example.": [A]}
    for line, address in (f"{B} my-db.example # db.example", A), (f"{B}\tdb DB.example", B), ("", A):
        (tmp_path / "hosts").write_text(line)
        assert lookup.addresses(OWN, (), False) == {address}


def test_a_name_from_another_source_than_dns_works(zone):
    zone["guest"] = [A]
    assert look_up("guest") == {A}


def test_a_lookup_prefers_the_family_of_the_member_and_skips_unusable_addresses(zone):
    zone |= {"both.": [A, V6, "::"], "one.": [A, "fe80::1%eth0", "fe80::2"]}
    zone["none."] = zone["localhost"] = ["0.0.0.0", "127.0.1.1", "169.254.0.7"]
    assert [look_up("both."), look_up("both.", (), OWN_V6), look_up("one.", (), OWN_V6)] == [{A}, {V6}, {A}]
    with pytest.raises(OSError, match="no address that other machines could use"):
        look_up("none.")
    assert look_up("localhost") == look_up("none.", (), "127.0.0.1") == {"127.0.1.1"}


@pytest.mark.parametrize(
    ("error", "any_works", "changes"),
    [(EAI_NODATA, True, True), (EAI_AGAIN, False, False), (EAI_NONAME, True, False), (EAI_NONAME, False, True)],
)
def test_the_family_changes_only_if_the_former_one_is_known_to_be_gone_or_fails(zone, error, any_works, changes):
    zone |= {"db.": [V6], ("db.", socket.AF_INET): error}
    if changes:
        assert look_up("db.", [A], any_works=any_works) == {V6}
    else:
        with pytest.raises(socket.gaierror):
            look_up("db.", [A], any_works=any_works)


def test_a_lookup_asks_again_for_an_absent_address_within_limits(zone, monkeypatch):
    numbers = itertools.count()
    zone["db."] = lambda: [f"10.1.0.{next(numbers)}"]
    assert [len(look_up("db.", expected)) for expected in ((), ["10.1.0.2"], [A])] == [1, 2, QUERIES_MAX]
    monkeypatch.setattr(time, "monotonic", itertools.count(0, QUERIES_TIME_MAX_S / 2).__next__)
    assert len(look_up("db.", [A])) == 2
