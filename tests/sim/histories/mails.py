"""Plays a written history, for tests that read its alerts."""

from tests.sim.histories.alerts import AlertFleet
from tests.sim.histories.checker import new_world, play_steps

START = "new a b c; wait 25; "  # The service db is on c, and web on all others. Everything is repaired at the end.
DB_REFUSES = "Trouble: db is unavailable; c: db is down: connection refused; no instance is up"
C_IS_DOWN = "Trouble: db is unavailable; c: its machine or its network is down"
C_IS_DOWN_TOO = "Trouble: db is still unavailable; c: its machine or its network is down"
A_REFUSES = "Trouble: a: web is down: connection refused"
DB_IS_BACK = "All clear: db is available; *; * lasted *"


def mails_of(history, seed=1):
    fleet = AlertFleet(new_world(seed))
    play_steps(fleet, history)
    return [mail.document | {"at": mail.at - 25} for mail in fleet.promises.mails]


def apply(fleet, history):
    for step in history.split(";"):
        fleet.apply(step)


def fleet_after(history, seed=1):
    fleet = AlertFleet(new_world(seed))
    apply(fleet, history)
    return fleet
