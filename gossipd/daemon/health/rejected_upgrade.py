"""Reports that a package has not restarted this daemon, because the version that it installed rejects the settings.

Only that version can judge the settings, so no reload of this daemon ends the fault. The package's script leaves a
marker in the service's runtime directory. Its name contains systemd's ID of the current run, so a restart ends the
fault even if it starts a version that knows nothing of markers.
"""

from __future__ import annotations

import os

from gossipd.daemon.health.faults import Fault, Faults
from gossipd.model.advice import advise, command
from gossipd.model.troubles import TroubleCause

MARKER_PREFIX = "/run/gossipd/settings-rejected."
"""This must match packaging/debian/gossipd.postinst and packaging/rpm/gossipd.spec."""

REJECTED = Fault(
    TroubleCause.SETTINGS,
    "the installed version rejected the settings, so the old daemon keeps running; the next start may fail",
    advise(
        "correct the errors that this command shows, and run it again:",
        command("gossipd --check && systemctl restart gossipd"),
    ),
)


def poll_rejected_upgrade(faults: Faults) -> None:
    """Report a fault while the marker for this run of the service exists."""
    invocation = os.environ.get("INVOCATION_ID")
    if invocation and os.path.lexists(MARKER_PREFIX + invocation):
        faults.report(REJECTED, REJECTED)
    else:
        faults.clear(REJECTED)
