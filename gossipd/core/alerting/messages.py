"""A message that is due, before it is put into words."""

from __future__ import annotations

from collections.abc import Container, Sequence
from enum import StrEnum
from typing import NamedTuple

from gossipd.core.alerting.incidents import Fact, Incident


class State(StrEnum):
    """The values of `state` in an ALERT of docs/json.md."""

    BEGUN = "begun"
    UPDATE = "update"
    REMINDER = "reminder"
    OVER = "over"


class Message(NamedTuple):
    state: State
    incident: Incident  # As it was last told. For an alert, it has no facts yet.
    drafts: Sequence[Incident] = ()  # The bad news.
    ended: Sequence[Fact] = ()  # The good news.
    unsettled: Container[str] = ()  # The members with a trouble that may soon be news.

    @property
    def is_good_news(self) -> bool:
        return not self.drafts and self.state is not State.REMINDER
