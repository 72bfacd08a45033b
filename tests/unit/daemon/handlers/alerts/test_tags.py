"""An alert names the tags that its members share."""

import pytest

from gossipd.core.alerting.descriptions import Described
from gossipd.core.alerting.incidents import Reported
from gossipd.core.alerting.reports import AlertReport
from gossipd.daemon.handlers.alerts import wording
from gossipd.daemon.handlers.alerts.tags import with_shared_tags
from tests.support.members import build_member
from tests.support.virtual import in_virtual_time


@pytest.mark.parametrize(("limit", "is_named"), [(4, True), (3, False)])
@in_virtual_time
async def test_the_rack_and_the_members_of_a_group_are_named_up_to_a_size(monkeypatch, limit, is_named):
    monkeypatch.setattr("gossipd.daemon.handlers.alerts.tags.TOPICS_MAX", limit)
    monkeypatch.setattr(wording, "TOPICS_MAX", limit)
    members = [build_member(f"m{n}", bytes([10, 0, 0, n]), {"rack": f"r{n // 4}"}, "alive") for n in range(30)]
    group = Reported("split", ("m0", "m1", "m2", "m3"), (), 0, "")
    report = await with_shared_tags(AlertReport(None, None, "m9", [Described(group, ["advice"])]), members)
    *tags, advice = report.groups[0].details
    assert ["rack=r0" in line for line in tags] == [True] * is_named and advice == "advice"
    assert wording._all_names(group) == ["m0, m1, m2, m3"] * is_named
