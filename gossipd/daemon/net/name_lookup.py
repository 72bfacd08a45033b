"""Looks up a service's host name again and again, without letting a failure lead to another host.

Theory of operation
-------------------

After any failure, even SERVFAIL or a timeout, glibc tries the name in the next search domain, where a wildcard record
may answer. A final dot prevents that, but also bypasses /etc/hosts. The error does not help either (glibc 2.36, systemd
252):

| The name server's response        | glibc, or resolved's stub | nscd, nss-resolve, or nss-myhostname after dns |
|-----------------------------------|---------------------------|------------------------------------------------|
| NXDOMAIN, FORMERR                 | EAI_NONAME                | EAI_NONAME                                     |
| No record of the type             | EAI_NODATA                | EAI_NONAME                                     |
| SERVFAIL, REFUSED, NOTIMP         | EAI_AGAIN                 | EAI_NONAME                                     |
| None                              | EAI_AGAIN                 | EAI_NONAME; nss-resolve takes over 14 s        |
| SERVFAIL for A, a record for AAAA | The IPv6 address          | The IPv6 address                               |

So EAI_NONAME proves nothing. This module walks the search list itself, and asks the system's resolver for each *form*
of the name with a final dot. It never goes beyond the form that has answered before, and a wildcard may answer only the
first form, or a name with a dot as it is written.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address

from gossipd.core.addresses import is_loopback
from gossipd.model.services.tags import instance_host

HOSTS = "/etc/hosts"
RESOLV_CONF = "/etc/resolv.conf"
QUERIES_MAX = 12  # A lookup asks this often before it concludes that an announced address is gone.
QUERIES_TIME_MAX_S = 1.0  # It asks no more after this time.
WILDCARD_LABEL = "gossipd-wildcard"  # Only a wildcard gives a name with this label in front the same address.


class NameLookup:
    """Remembers which form of one name has answered. Only one thread at a time may use it."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._form = ""

    def addresses(self, own_host: str, expected: Collection[str], any_works: bool) -> set[str]:
        """Return the name's addresses, in the family of `own_host` if it has any. This blocks, and raises OSError.

        The `expected` addresses are in use. If `any_works`, no answer that a failure may explain replaces them.
        """
        found = usable(self._search(expected, any_works), self._name, own_host)
        if not found:
            raise OSError(0, "it has no address that other machines could use")
        family = family_of(own_host)
        preferred = {host for host in found if family_of(host) == family}
        if not preferred and family in map(family_of, expected):
            try:  # A failure for one family is hidden if the other has an answer.
                preferred = usable(_query(self._form, family), self._name, own_host)
            except OSError as error:
                if error.errno == socket.EAI_AGAIN or (any_works and error.errno != socket.EAI_NODATA):
                    raise
        return preferred or found

    def _search(self, expected: Collection[str], any_works: bool) -> set[str]:
        """Return the answer for the first form that has one."""
        errors: list[OSError] = []
        for form in _forms(self._name):
            try:
                found = _query_repeatedly(form, expected)
                if errors and found.isdisjoint(expected):
                    if any_works and form != self._form and any(one.errno == socket.EAI_AGAIN for one in errors):
                        break
                    is_written_in_full = "." in self._name and form == f"{self._name}."
                    if not is_written_in_full and _is_wildcard(form, found):
                        raise OSError(0, "only a wildcard record of a search domain matches")
            except OSError as error:
                if form == self._form:
                    raise
                errors.append(error)
            else:
                self._form = form
                return found
        raise next((one for one in errors if one.errno == socket.EAI_AGAIN), errors[-1])


def usable(hosts: Iterable[str], name: str, own_host: str) -> set[str]:
    """Return those addresses of a name that lead the clients on other machines to the same server."""
    allows_loopback = name.rstrip(".") == "localhost" or is_loopback(own_host)  # Debian's own name has 127.0.1.1.
    return {host for host in hosts if not ip_address(host).is_link_local and (allows_loopback or not is_loopback(host))}


def family_of(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def _forms(name: str) -> list[str]:
    """Return what to ask for, in the order of resolv.conf(5). The last is the name itself, for sources besides DNS."""
    if name.endswith(".") or name == "localhost" or _is_in_hosts(name):
        return [name]
    domains: list[str] = []
    ndots = 1
    for key, *values in _lines(RESOLV_CONF):
        if key in ("search", "domain"):
            domains = [domain for value in values if (domain := value.strip("."))]
        elif key == "options":
            for option, _, number in (value.partition(":") for value in values):
                if option == "ndots" and number.isdecimal():
                    ndots = int(number)
    forms = [f"{name}.{domain}." for domain in domains]
    forms.insert(0 if name.count(".") >= ndots else len(forms), f"{name}.")
    return [*forms, name]


def _is_in_hosts(name: str) -> bool:
    return any(name in names for _, *names in _lines(HOSTS, name))


def _lines(path: str, containing: str = "") -> Iterator[list[str]]:
    """Yield the words of each line, in lower case and without comments. An unreadable file has none, as for glibc."""
    with suppress(FileNotFoundError, PermissionError), open(path, encoding="utf-8", errors="replace") as file:
        for line in map(str.lower, file):
            if containing in line and (words := line.partition("#")[0].split()):
                yield words


def _query(form: str, family: int = socket.AF_UNSPEC) -> set[str]:
    # With a str, getaddrinfo would import the IDNA tables.
    answers = socket.getaddrinfo(form.encode(), None, family, type=socket.SOCK_STREAM)
    return {host for answer in answers if (host := instance_host(str(answer[4][0])))}


def _query_repeatedly(form: str, expected: Collection[str]) -> set[str]:
    """Ask again while an `expected` address is absent, because a name server may give a part of them at a time."""
    deadline = time.monotonic() + QUERIES_TIME_MAX_S
    found = _query(form)
    with suppress(OSError):
        for _ in range(QUERIES_MAX - 1):
            if found.issuperset(expected) or time.monotonic() >= deadline:
                break
            found |= _query(form)
    return found


def _is_wildcard(form: str, found: set[str]) -> bool:
    try:
        return not found.isdisjoint(_query(f"{WILDCARD_LABEL}.{form}"))
    except OSError:
        return False
