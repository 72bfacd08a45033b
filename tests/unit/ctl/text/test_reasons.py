"""The gist of a reason."""

from __future__ import annotations

import pytest

from gossipd.core.swim.causes import CAUSE_TEXT
from gossipd.ctl.text.reasons import gist_of
from gossipd.ctl.text.table_fitting import REASON_WIDTH_MIN
from gossipd.model.services.tags import describe_reason


def test_each_cause_of_a_failure_has_a_gist_that_fits_the_narrowest_column():
    gists = [gist_of(f"declared dead by a: {text}; no response for 1 s") for text in CAUSE_TEXT.values()]
    assert gists == ["key mismatch", "overloaded", "port refused", "stopped", "no response", "missing"]
    assert max(len(f"{gist}…") for gist in gists) <= REASON_WIDTH_MIN


@pytest.mark.parametrize(
    ("reason", "gist"),
    [
        ("declared dead by a", "declared dead"),
        ("suspected by a", "suspected"),
        (describe_reason("exit-1"), "exit 1"),
        ("new; no response for 1 s", "new"),
        ("new, seen by a", "new"),
        ("new, seen by a, seen by b; no response for 1 s", "new"),
        ("new, suspected by a", "new"),
        ("new, and more", "new, and more"),
    ],
)
def test_the_gist_of_another_reason_has_no_witnesses(reason, gist):
    assert gist_of(reason) == gist
