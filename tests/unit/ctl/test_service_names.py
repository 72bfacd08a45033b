"""Suggestions for a mistyped name of a service."""

from __future__ import annotations

import pytest

from gossipd.ctl.service_names import suggest_service


@pytest.mark.parametrize(
    ("names", "suggestion"),
    [
        (["WEB"], "; did you mean 'web'?"),
        (["wbe", "mial", "weeb"], "; did you mean 'web', 'mail'?"),
        (["cache"], ""),
    ],
)
def test_each_name_gets_only_its_closest_service_and_none_is_repeated(names, suggestion):
    assert suggest_service(names, iter(["mail", "web", "web2"])) == suggestion
