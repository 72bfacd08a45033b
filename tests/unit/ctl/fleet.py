"""Members with the long names and many tags of a cloud, for tests of what a terminal shows."""

from __future__ import annotations

from tests.unit.daemon.rpc.fakes import a_member

DOMAIN = ".eu-central-1.compute.internal"
SILENT = f"declared dead by ip-10-0-1-1{DOMAIN}: no response for 4.1 s, suspected by ip-10-0-1-2{DOMAIN}"


def a_fleet(count, failed_rack=None):
    """Return members in racks of five, with eight tags each. Only the unusual tag `pdu` tells the racks apart."""
    members = []
    for number in range(count):
        rack = number // 5
        tags = {
            "role": ("web", "db")[number % 2],
            "pdu": f"p{rack}",
            "zone": f"eu-central-1{'ab'[number % 2]}",
            "env": "prod",
            "id": f"i-{number:017x}",
            "type": ("c6i.xlarge", "r6i.4xlarge")[number % 2],
            "a": f"v{number % 3}",
            "service:web": "80:down:exit-1" if number == 2 else "80",
        }
        state = {"status": "failed", "state": "dead", "reason": SILENT} if rack == failed_rack else {"reason": "joined"}
        members.append(a_member(f"ip-10-0-{rack}-{number + 8}{DOMAIN}", number + 8, tags=tags, **state))
    return members
