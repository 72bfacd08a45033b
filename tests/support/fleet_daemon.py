"""Runs gossipd as if it had been in a fleet for days: `python -m tests.support.fleet_daemon FILE FLAGS...`.

FILE is a JSON object with the age in seconds that a member's next failure is to have, by name. The daemon also knows
the round-trip time to each member at once, for which it would otherwise have to probe them all.
"""

from __future__ import annotations

import json
import runpy
import sys
from dataclasses import replace
from math import inf
from pathlib import Path

from gossipd.core.addresses import Address
from gossipd.core.diagnosis.evidence.signs import NO_SIGN, Sign, Signs
from gossipd.core.effects import Effect
from gossipd.core.serf.coordinates import encode_coordinate
from gossipd.core.serf.serf import Serf
from gossipd.core.swim.table import Member
from tests.support.fleet_stand_in import coordinate_of


def give_history(ages_file: Path) -> None:
    """Change the Serf layer of this process as described above."""
    on_join = Serf.on_join
    on_leave = Serf.on_leave
    latest_sign = Signs.latest
    failed_at: dict[str, float] = {}  # The real times. Earlier packets would seem to have come after the failure.

    def join_with_coordinate(self: Serf, member: Member, now: float, out: list[Effect]) -> None:
        on_join(self, member, now, out)
        failed_at.pop(member.name, None)
        if member.name != self._local_name:
            self.members.coordinates._peers[member.name] = encode_coordinate(coordinate_of(member.address[0]))
            member.rtt_s = self.members.coordinates.rtt_s(member.name)

    def leave_earlier(self: Serf, member: Member, now: float, out: list[Effect]) -> None:
        on_leave(self, member, now, out)
        failed_at[member.name] = now
        member.since = member.changed = now - json.loads(ages_file.read_text()).get(member.name, 0.0)
        if entry := self.departures.failed.get(member.name) or self.departures.left.get(member.name):
            self.departures.put(replace(entry, since=member.since))

    def latest_sign_since_failure(self: Signs, name: str, address: Address) -> Sign:
        sign = latest_sign(self, name, address)
        return sign if sign.at > failed_at.get(name, -inf) else NO_SIGN

    Signs.latest = latest_sign_since_failure  # type: ignore[method-assign]
    Serf.on_join = join_with_coordinate  # type: ignore[method-assign]
    Serf.on_leave = leave_earlier  # type: ignore[method-assign]


if __name__ == "__main__":
    give_history(Path(sys.argv.pop(1)))
    runpy.run_module("gossipd", run_name="__main__", alter_sys=True)
