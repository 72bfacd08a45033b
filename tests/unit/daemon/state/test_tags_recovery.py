"""The advice after the loss of the tags file."""

from __future__ import annotations

import pytest

from gossipd.config.schema import Config
from gossipd.daemon.state.tags_recovery import recover_tags


@pytest.mark.parametrize(("drain", "advised"), [("drain", "gossipctl undrain"), ("drain:pg", "gossipctl tags list")])
def test_undrain_is_advised_only_if_the_machine_is_drained(drain, advised):
    tags, fault = recover_tags(Config(), "/tags", {"service:pg": "5432:drained", drain: "yes"}, is_blank=True)
    assert tags[drain] == "yes" and [part.text for part in fault.advice if part.is_command] == [advised]
