"""`gossipctl status` on a terminal, in a fleet with old crashes, short-lived machines and a rack that has failed."""

from __future__ import annotations

import pytest

from tests.support.fleet import Fleet


@pytest.mark.slow
def test_a_failed_rack_is_on_the_screen_above_hundreds_of_older_failures():
    with Fleet(300, markup=True) as fleet:
        fleet.add_short_lived(200)
        fleet.fail_rack(ago_s=120)
        screen = fleet.on_terminal("status", columns=80, rows=24)
    assert screen.status == 4
    assert len(screen.lines) <= 22 and max(map(len, screen.lines)) <= 80
    assert screen.lines[0] == "500 members, 232 failed"
    assert screen.lines[2].startswith("25 members: stopped responding at about the same time (for 2m")
    assert screen.lines[3] == "    all have rack=r7; no other live member has it"
    assert screen.lines[-1].endswith("add --all")
