"""The classification of the reasons for which members fail."""

from __future__ import annotations

import pytest

from gossipd.client.reasons import shows_daemon_ended, without_declaration
from gossipd.core.swim.causes import CAUSE_TEXT, Cause


@pytest.mark.parametrize("declaration", ["", "declared dead by web1: "])
@pytest.mark.parametrize("cause", CAUSE_TEXT)
def test_only_a_refused_port_and_a_stop_show_that_the_daemon_has_ended(declaration, cause):
    reason = f"{declaration}{CAUSE_TEXT[cause]}, seen by web2"
    assert shows_daemon_ended(reason) == (cause in (Cause.PORT_REFUSED, Cause.STOPPED))


@pytest.mark.parametrize(
    ("reason", "rest"),
    [("declared dead by web1", "declared dead"), ("declared dead by web1: a: b", "a: b"), ("a: b", "a: b")],
)
def test_the_node_that_declared_a_member_dead_is_left_out(reason, rest):
    assert without_declaration(reason) == rest
