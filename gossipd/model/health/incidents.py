"""Decides which members are reported as having failed together, by the daemon, the commands and the web page.

An incident is a series of failures, or of other changes, in which each follows the previous one within GAP_MAX_S and
the first one within LENGTH_MAX_S. A later failure never changes the incidents before it.

panic_threshold.py decides which members get traffic, and has a rule of its own. A report can afford a longer gap,
because a failure that is counted in by mistake keeps no dead server in use.

`gossipctl members` loads this module, which therefore imports nothing.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import TypeVar

    Item = TypeVar("Item")

GAP_MAX_S = 30.0  # The failures of one rack are detected one by one, but not further apart than this.
LENGTH_MAX_S = 120.0  # Without this limit, steady turnover would be one endless incident.
NOTABLE_MEMBERS_MIN = 3  # An incident with fewer members may be chance, so it is not singled out.


def continues_incident(first: float, latest: float, moment: float) -> bool:
    """Return True if a failure at `moment` belongs to the incident that has lasted from `first` to `latest`.

    The times are in seconds, on any one clock.
    """
    return first <= moment <= min(latest + GAP_MAX_S, first + LENGTH_MAX_S)


def find_incidents(items: Iterable[Item], time_of: Callable[[Item], float]) -> list[list[Item]]:
    """Divide `items` into incidents. Both the incidents and the items in each are in chronological order."""
    incidents: list[list[Item]] = []
    for item in sorted(items, key=time_of):
        if incidents and continues_incident(time_of(incidents[-1][0]), time_of(incidents[-1][-1]), time_of(item)):
            incidents[-1].append(item)
        else:
            incidents.append([item])
    return incidents


def distinct_incidents(times: Iterable[float]) -> list[list[float]]:
    """Return the incidents among `times` that have a pause before and after them. The others are steady turnover."""
    incidents = find_incidents(times, float)
    pauses = [incidents[index][0] - incidents[index - 1][-1] > GAP_MAX_S for index in range(1, len(incidents))]
    pauses = [True, *pauses, True]
    return [incident for index, incident in enumerate(incidents) if pauses[index] and pauses[index + 1]]
