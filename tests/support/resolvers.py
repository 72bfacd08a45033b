"""Looks up names through one of the system's resolvers while its name server fails, and prints the results as JSON.

This replaces /etc and /run, so it runs in new namespaces: unshare --mount --net python -m tests.support.resolvers KIND
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

from gossipd.daemon.net.name_lookup import NameLookup
from tests.support.processes import ROOT, die_with_parent, wait_until
from tests.support.require import find_program

SERVER, STUB = "127.0.0.2", "127.0.0.53"
OWN, OLD, NEW, WILD, LISTED = "10.0.0.9", "10.0.0.1", "10.0.0.2", "10.6.6.6", "10.7.7.7"
FAILURES = "SERVFAIL", "REFUSED", "NXDOMAIN", "NOERROR", "only AAAA", "silence"
FORMS = {"db.example": "db.example.", "db": "db.corp.example."}


def serve(sock: socket.socket, zone: dict[str, str]) -> None:
    """Respond for each name with its address or its failure."""
    while True:
        data, client = sock.recvfrom(4096)
        query = dns.message.from_wire(data)
        response = dns.message.make_response(query, recursion_available=True)
        name, is_a = str(query.question[0].name), query.question[0].rdtype == dns.rdatatype.A
        record = zone.get(name, WILD if name.endswith(".wild.example.") else "NXDOMAIN")
        if record == "only AAAA" and not is_a:
            response.answer.append(dns.rrset.from_text(name, 0, "IN", "AAAA", "fd00::1"))
        elif record not in FAILURES:
            response.answer += [dns.rrset.from_text(name, 0, "IN", "A", record)] if is_a else []
        elif record != "silence":
            response.set_rcode(dns.rcode.from_text("SERVFAIL" if record == "only AAAA" else record))
        if record != "silence":
            sock.sendto(response.to_wire(), client)


def replace_files(kind: str) -> None:
    for space in ("mnt", "net"):
        assert not os.path.samefile(f"/proc/self/ns/{space}", f"/proc/{os.getppid()}/ns/{space}"), "use unshare"
    setup = "mount -t tmpfs none /run; mount -t tmpfs none /etc; mkdir /run/nscd /run/systemd /etc/systemd"
    # Without a link, resolved asks no server.
    link = f"ip link add v0 type veth peer name v1; ip addr add {OWN}/24 dev v0; ip link set v0 up; ip link set v1 up"
    subprocess.run(["sh", "-ec", f"ip link set lo up; {link}; {setup}"], check=True)
    server = STUB if "resolve" in kind else SERVER
    search = "corp.example wild.example"
    files = {
        "passwd": "root:x:0:0::/:/bin/sh\nsystemd-resolve:x:998:998::/:/bin/sh",
        "group": "root:x:0:\nsystemd-resolve:x:998:",
        "machine-id": "1" * 32,
        "hosts": f"{LISTED} listed.example",
        "resolv.conf": f"nameserver {server}\nsearch {search}\noptions timeout:1 attempts:1",
        "nsswitch.conf": f"hosts: files {'resolve' if kind == 'nss-resolve' else 'dns'}",
        "nscd.conf": "enable-cache hosts yes",
        "systemd/resolved.conf": f"[Resolve]\nDNS={SERVER}\nDomains={search}\nFallbackDNS=\nLLMNR=no\nCache=no",
    }
    for name, text in files.items():
        Path("/etc", name).write_text(f"{text}\n")


def main(kind: str) -> None:
    nscd, resolved = find_program("nscd") or "", find_program("systemd-resolved") or ""
    replace_files(kind)
    zone: dict[str, str] = {}
    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.bind((SERVER, 53))
    threading.Thread(target=serve, args=(sock, zone), daemon=True).start()

    def result(lookup: NameLookup, expected: list[str]) -> str:
        if kind == "nscd":
            subprocess.run([nscd, "--invalidate=hosts"], check=True)
        try:
            return ",".join(lookup.addresses(OWN, expected, bool(expected)))
        except OSError:
            return "fails"

    def next_answer(lookup: NameLookup, expected: list[str]) -> str:
        """Wait for an answer. After silence, resolved first waits for its own timeout."""
        return wait_until(lambda: result(lookup, expected).removeprefix("fails"), f"{kind} answers")

    with ExitStack() as stack:
        if kind != "glibc":
            argv = [nscd, "--foreground"] if kind == "nscd" else [resolved]
            libraries = ":".join(map(str, (ROOT / ".venv/resolved/usr/lib").glob("*-linux-*/systemd")))
            process = subprocess.Popen(argv, env={"LD_LIBRARY_PATH": libraries}, preexec_fn=die_with_parent)
            stack.callback(stack.enter_context(process).kill)
            ready = "/run/nscd/socket" if kind == "nscd" else "/run/systemd/resolve/io.systemd.Resolve"
            wait_until(Path(ready).exists, f"{kind} has started")
        zone["ready.example."] = OLD
        next_answer(NameLookup("ready.example."), [])
        results = {"listed.example": [result(NameLookup("listed.example"), [])]}
        for failure in FAILURES[:-1] if kind == "nss-resolve" else FAILURES:  # That one would take minutes.
            for name, form in FORMS.items():
                lookup = NameLookup(name)
                zone[form] = OLD
                before = result(lookup, [])
                zone[form] = failure
                during = [result(lookup, [OLD]), result(NameLookup(name), [OLD])]
                zone[form] = NEW
                results[f"{name}: {failure}"] = [before, *during, next_answer(lookup, [OLD])]
    print(json.dumps(results))


if __name__ == "__main__":
    main(sys.argv[1])
