"""Selects the documents of an answer from the directory.

The functions yield once for each entry that they examine, with no parts if it does not match, so that the caller can
divide the work evenly.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain, filterfalse

from gossipd import __version__
from gossipd.core.addresses import format_address
from gossipd.core.api.directory import Directory, member_fields, node_meta
from gossipd.core.api.documents import (
    MISSING_LABELS,
    InstanceEntry,
    Json,
    Labels,
    NodeCheck,
    NodeEntry,
    Parts,
    Redacted,
    as_unicode,
    encode,
    encode_items,
    node_id,
)
from gossipd.core.api.requests import ANY_STATE, Route, Selection
from gossipd.core.swim.table import Member
from gossipd.model.services.catalog import without_duplicates

CHUNK_BYTES = 96 << 10
"""A body is put together in pieces of about this size, while it is sent. One has about 80 instances with checks."""
CHUNKS_CACHED_MAX = 24
"""The clients that one change wakes share those pieces."""

_COMMA = (b",",)
_DISABLES_TRAEFIK = re.compile(r"(?i)traefik\.enable=(?!true$)")


class Body:
    """The body of an answer. It only refers to the entries' documents, so a slow client holds little memory."""

    def __init__(self) -> None:
        self.size = 0
        self.chunks: list[list[Parts]] = []
        self.is_redacted = False
        self._chunk_ends_at = 0
        self._hidden_bytes = 0  # The originals are so much longer.

    def extend(self, items: Iterable[Parts]) -> None:
        for parts in filter(None, items):
            size = self.size + self._hidden_bytes if self._hidden_bytes > 0 else self.size
            if size >= self._chunk_ends_at:
                self.chunks.append([])
                self._chunk_ends_at = size + CHUNK_BYTES
            self.chunks[-1].append(parts)
            self.size += sum(map(len, parts))
            if Redacted in map(type, parts):
                self.is_redacted = True
                self._hidden_bytes += sum(len(_original(part)) - len(part) for part in parts)

    @property
    def original_size(self) -> int:
        """The size with the password hashes."""
        return self.size + self._hidden_bytes

    @property
    def is_empty(self) -> bool:
        return self.size <= len(b"null") and chunk_of(self, 0) in (b"[]", b"{}", b"null")


@lru_cache(maxsize=CHUNKS_CACHED_MAX)
def chunk_of(body: Body, number: int, with_hashes: bool = False) -> bytes:
    """Return one piece of a complete body."""
    parts = chain.from_iterable(body.chunks[number])
    return b"".join(map(_original, parts) if with_hashes else parts)


def _original(part: bytes) -> bytes:
    return part.original if isinstance(part, Redacted) else part


def answer(directory: Directory, selection: Selection, own: Member) -> Iterable[Parts]:
    """Return the parts of the answer, lazily. The directory must not be updated until all have been read."""
    match selection.route:
        case Route.HEALTH if selection.passing:
            return _array(one.passing_document if one else () for one in _distinct_instances(directory, selection))
        case Route.HEALTH:
            return _array(one.health_document if one else () for one in _distinct_instances(directory, selection))
        case Route.SERVICE:
            return _array(one.catalog_document if one else () for one in _distinct_instances(directory, selection))
        case Route.CHECKS:
            return _array(_checks(_instances(directory, selection), ANY_STATE))
        case Route.STATE:
            return _array(_all_checks(directory, selection))
        case Route.SERVICES:
            return _services(directory, selection)
        case Route.NODES:
            nodes = (directory.nodes[name].node for name in sorted(directory.nodes))
            return _array((node.document,) if _has_meta(node, selection) else () for node in nodes)
        case Route.NODE:
            return [encode(_node(directory, selection.name))]
        case Route.NODE_CHECKS:
            check = _find_node(directory, selection.name)
            return _array(_node_checks(directory, check, ANY_STATE) if check else ())
        case Route.MEMBERS:
            return _array(directory.members[name] for name in sorted(directory.members))
        case Route.SELF:
            config: Json = {"Datacenter": directory.datacenter, "NodeName": own.name, "Version": __version__}
            config |= {"NodeID": node_id(own.name), "Revision": "", "Server": False}
            return [encode({"Config": config, "Member": member_fields(own), "Meta": node_meta(own)})]
        case Route.DATACENTERS:
            return [encode([directory.datacenter])]
        case Route.LEADER:
            return [encode(format_address(own.address))]
        case Route.PEERS:
            return [encode([format_address(own.address)])]


def _array(items: Iterable[Parts]) -> Iterator[Parts]:
    yield (b"[",)
    separator: Parts = ()
    for item in items:
        if item:
            yield separator
            separator = _COMMA
        yield item
    yield (b"]",)


def _has_meta(node: NodeEntry, selection: Selection) -> bool:
    return node.meta.items() >= selection.node_meta


def _instances(directory: Directory, selection: Selection) -> Iterator[InstanceEntry | None]:
    """Yield the instances of the selected service, with None in place of those that do not match."""
    instances = directory.by_service.get(selection.name, {})
    for key in sorted(instances):
        one = instances[key]
        matches = _has_meta(one.node, selection) and all(map(one.has_tag, selection.tags))
        yield one if matches and (one.used or not selection.passing) else None


def _distinct_instances(directory: Directory, selection: Selection) -> Iterable[InstanceEntry | None]:
    """Do the same as `_instances`, but return an instance only once if several members announce it."""

    def describe(one: InstanceEntry) -> tuple[tuple[str, int], bool, tuple[bool, ...]]:
        rank = not one.used, one.labels is MISSING_LABELS, one.is_member_gone
        return (one.host or one.node.host, one.port), bool(one.host), rank

    instances = _instances(directory, selection)
    if any(one.host for one in directory.by_service.get(selection.name, {}).values()):
        return without_duplicates([*filter(None, instances)], describe)
    return instances


def _checks(instances: Iterable[InstanceEntry | None], state: str) -> Iterator[Parts]:
    for one in instances:
        if one:
            yield from (parts if state in (ANY_STATE, status) else () for status, parts in one.check_documents)
        else:
            yield ()


def _all_checks(directory: Directory, selection: Selection) -> Iterator[Parts]:
    for name in sorted(directory.nodes):
        check = directory.nodes[name]
        yield from _node_checks(directory, check, selection.name) if _has_meta(check.node, selection) else [()]


def _node_checks(directory: Directory, check: NodeCheck, state: str) -> Iterator[Parts]:
    yield (check.document,) if state in (ANY_STATE, check.status) else ()
    yield from _checks(directory.by_node.get(check.node.name, {}).values(), state)


def _services(directory: Directory, selection: Selection) -> Iterator[Parts]:
    """Yield the object that has the tags and labels of all selected instances, by service.

    Traefik skips a whole service that is disabled here, so such a label appears only if all instances have one.
    """
    yield (b"{",)
    separator: Parts = ()
    for service in sorted(directory.by_service.keys() - directory.omitted):
        tags: dict[tuple[str, ...], None] = {}
        labels: dict[Labels, None] = {}
        for one in _instances(directory, selection._replace(name=service)):
            if one:
                tags[one.tags] = labels[one.labels] = None
            yield ()
        if tags:
            yield (*separator, *encode(service), b":")
            texts: Iterable[str] = chain(*tags, *(one.texts for one in labels))
            if not all(any(map(_DISABLES_TRAEFIK.match, one.texts)) for one in labels):
                texts = filterfalse(_DISABLES_TRAEFIK.match, texts)
            yield from _array(_unique(texts))
            separator = _COMMA
    yield (b"}",)


def _unique(texts: Iterable[str]) -> Iterator[Parts]:
    seen = set()
    for text in texts:
        yield () if text in seen else (encode_items([text]),)
        seen.add(text)


def _find_node(directory: Directory, name: str) -> NodeCheck | None:
    """Find a node by the name that clients see. Its case matters only if it tells members apart."""
    lowercase = as_unicode(name).lower()
    namesakes = (check for other, check in directory.nodes.items() if as_unicode(other).lower() == lowercase)
    return directory.nodes.get(name) or next(namesakes, None)


def _node(directory: Directory, name: str) -> object:
    """Return a node with its services, or None."""
    check = _find_node(directory, name)
    if check is None:
        return None
    instances = directory.by_node.get(check.node.name, {})
    return {"Node": check.node.document, "Services": {key: one.service_fields() for key, one in instances.items()}}
