"""Refuses a text that has lost all its servers to a slip in the template or the options, rather than to the members.

While a file lists servers, `.FILE.members` has the members from which it was made. When a new text lists none, today's
template and options are applied to those members. If that yields servers, the members have changed, and the text is
right. Otherwise it is refused for as long as one of the lost servers could get traffic.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from gossipd.client.blocking import Member
from gossipd.client.filters import anchored
from gossipd.client.services import services_in
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.render.rejections import without_bad_values
from gossipd.ctl.commands.render.selection import Selection, members_in_text, providers_of, read_text
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import names_in_sentence
from gossipd.model.rendering.generated_files import hidden_sibling
from gossipd.model.services.catalog import service_status
from gossipd.model.services.tags import ServiceState
from gossipd.re2.machine import Regex
from gossipd.render.jinja_environment import Record, TemplateBug
from gossipd.render.managed_file import Rejected, replace_state_file
from gossipd.render.template import Template

MEMBERS_SUFFIX = "members"
EARLIER_SUFFIX = "service-name"  # Earlier versions recorded only the name of the service that the file listed.
TAG_LENGTH_MIN = 4  # A shorter value, such as a number, may be in a text by chance, and so identifies no server.
ON_PURPOSE = "to allow that, run it once with --allow-empty"

# These are worth a new record only if the text changes.
_VOLATILE = dict.fromkeys(("since", "may_be_older", "rtt_ms", "incarnation", "state", "reason"))


class Safeguard:
    """Protects the servers in `before`, which is the generated text as it is now. The record is next to `path`."""

    def __init__(self, arguments: Arguments, template: Template, selection: Selection, path: str, before: str) -> None:
        self._arguments = arguments
        self._template = template
        self._selection = selection
        self._before = before
        self._record_path = hidden_sibling(path, MEMBERS_SUFFIX)
        self._earlier_path = hidden_sibling(path, EARLIER_SUFFIX)
        self._recorded = read_members(self._record_path)
        self._fixed_text = self._try_to_render([])

    def verify(self, text: str, left_out: dict[str, str], by_check: bool = False) -> None:
        """Raise Rejected if `text` must not be written. `by_check` means that the check has `left_out` members."""
        if self._arguments.flag("allow_empty") or text == self._before or not self._before.strip():
            return
        if self._template.is_blank():
            raise Rejected(f"the template {self._template.path} is empty ({ON_PURPOSE})")
        if self._has_servers(text, self._selection.records):
            return
        former = self._selected(self._recorded)
        if not by_check and self._has_servers(self._try_to_render(former), former):
            return
        if lost := self._lost_servers(text, selects_nobody=not (former or self._selection.records)):
            cause = self._selection.why_empty or next(iter(left_out.values()), f"{self._template.path} lists no member")
            raise Rejected(f"it would lose {names_in_sentence(lost)} ({ON_PURPOSE}), because {cause}")

    def record(self, text: str) -> None:
        """Record the members of the installed `text`, if it depends on them. Raises Rejected or OSError."""
        members = self._selection.records
        is_same = [member | _VOLATILE for member in members] == [member | _VOLATILE for member in self._recorded]
        if text == self._fixed_text:
            replace_state_file(self._record_path, None)
        elif text != self._before or not is_same:
            replace_state_file(self._record_path, json.dumps(members).encode(), mode=0o600)
        replace_state_file(self._earlier_path, None)

    def servers(self, text: str) -> set[str]:
        """Return the names of the members that an output of the template lists."""
        return set(servers_in(text, self._fixed_text, self._selection.records))

    def _has_servers(self, text: str, members: list[Record]) -> bool:
        return any(servers_in(text, self._fixed_text, members))

    def _try_to_render(self, members: list[Record]) -> str:
        """Return the text for these members, or "" if the template fails with them."""
        try:
            return without_bad_values(members, self._template.render)[0]
        except (TemplateBug, Rejected):
            return ""

    def _selected(self, members: list[Record]) -> list[Record]:
        """Return those of the members that match --tag and --service."""
        for tag, expression in self._arguments.tag_filters().items():
            regex = Regex(anchored(expression))
            members = [member for member in members if regex.search(member["tags"].get(tag, ""))]
        service = self._arguments.service()
        return [member for member in members if not service or service in services_in(member["tags"])]

    def _lost_servers(self, text: str, selects_nobody: bool) -> set[str]:
        """Return the names of the servers that `text` no longer has, although they could get traffic."""
        service = self._arguments.service()
        was_listed = service and service == read_text(self._earlier_path).strip()
        if was_listed and not providers_of(service, self._selection.everyone):
            return set()
        with connect(self._arguments) as client:
            usable = [member for member in client.members() if self._could_serve(member)]
        if self._recorded:
            lost = set(servers_in(self._before, text, self._recorded))
            if selects_nobody and not lost:  # The text names its servers in a way that is not recognized.
                lost = {member["name"] for member in self._recorded}
            return lost.intersection(member.name for member in usable)
        return members_in_text(self._before, usable, service) - members_in_text(text, usable, service)

    def _could_serve(self, member: Member) -> bool:
        """Return True unless the member has left, is lost or is drained, or, without a record, has failed."""
        instance = services_in(member.tags).get(self._arguments.service())
        status = service_status(member) if self._arguments.service() else member.status
        is_gone = status == "left" or member.is_lost or (status == "failed" and not self._recorded)
        return not is_gone and not (instance and instance.state is ServiceState.DRAINED)


def servers_in(text: str, other: str, members: list[Record]) -> Iterator[str]:
    """Yield the members that `text` mentions more often than `other`: by name, address or a tag's unique value."""
    text = _as_words(text)
    other = _as_words(other)
    values = Counter(value for member in members for value in set(member["tags"].values()))
    for member in members:
        unique = [value for value in member["tags"].values() if values[value] == 1 and len(value) >= TAG_LENGTH_MIN]
        marks = map(_as_words, (member["name"], member["host"], *unique))
        if any(mark and text.count(mark) > other.count(mark) for mark in marks):
            yield member["name"]


def _as_words(text: str) -> str:
    """Put each run of letters and digits between spaces and drop the rest, so that `web_1` is found in `WEB-1.lan`."""
    return "".join(f" {word} " for word in re.findall(r"[^\W_]+", text.lower()))


def read_members(path: str) -> list[Record]:
    """Return the recorded members, or none if the record is missing, damaged or another user's."""
    with suppress(OSError, ValueError, TypeError, LookupError, AttributeError, RecursionError):
        members = list(json.loads(read_text(path)))
        if all(isinstance(text, str) for one in members for text in (one["name"], one["host"], *one["tags"].values())):
            return members
    return []
