"""The blob with the labels and metadata of a member's services, which do not fit into its tags.

The blob is the msgpack map {SERVICE: {"labels": [TEXT], "meta": {KEY: TEXT}}}. Its keys are sorted, so that equal
machines share one blob. The tag LABELS_TAG has its reference, in base64url.
"""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from typing import NamedTuple

from gossipd.base.text import to_text
from gossipd.core.serf.blobs.references import is_reference, reference_to, referenced_bytes
from gossipd.core.wire.codec import pack, split_map, take_list, take_map, unpack_map
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError
from gossipd.model.services.password_hashes import without_hashes

LABELS_BYTES_MAX = 16 << 10
"""The size limit of a member's blob."""
FETCHES_MAX = 4
"""A node fetches at most this many of these blobs at once."""


class ServiceLabels(NamedTuple):
    """The labels of one service, and its metadata as pairs of key and value."""

    labels: tuple[str, ...] = ()
    meta: tuple[tuple[str, str], ...] = ()


def encode_labels(services: Mapping[str, ServiceLabels]) -> bytes:
    """Return the blob for these services, or b"" if none of them has labels or metadata."""
    content = {
        name: {"labels": labels, "meta": dict(sorted(meta))}
        for name, (labels, meta) in sorted(services.items())
        if labels or meta
    }
    return pack(content) if content else b""


def decode_labels(blob: bytes) -> dict[str, ServiceLabels]:
    """Return the content of a blob by service. Unknown keys are ignored. Raises WireError."""
    services = {}
    for name, encoded in split_map(blob)[0].items():
        fields = unpack_map(encoded, items_max=LABELS_BYTES_MAX)
        meta = tuple((_text(key), _text(value)) for key, value in take_map(fields, b"meta").items())
        services[to_text(name)] = ServiceLabels(tuple(map(_text, take_list(fields, b"labels"))), meta)
    return services


def has_password_hashes(blob: bytes) -> bool:
    """Return True if `blob` is one of labels, and one of those has password hashes."""
    try:
        services = decode_labels(blob) if len(blob) <= LABELS_BYTES_MAX else {}
    except WireError:
        return False
    return any(without_hashes(label) != label for service in services.values() for label in service.labels)


def _text(value: object) -> str:
    if not isinstance(value, bytes):
        raise WireError(BAD_FIELD, "a label that is no string")
    return to_text(value)


def tag_for(blob: bytes) -> str:
    """Return the value of LABELS_TAG that announces a blob."""
    return urlsafe_b64encode(reference_to(blob)).decode()


def reference_in(tag: str) -> bytes | None:
    """Return the reference in a value of LABELS_TAG, or None if it is invalid or its blob is too large."""
    try:
        reference = urlsafe_b64decode(tag)
    except ValueError:
        return None
    return reference if is_reference(reference) and referenced_bytes(reference) <= LABELS_BYTES_MAX else None
