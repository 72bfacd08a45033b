"""Fuzzes the API's requests, and the blobs of labels that it fetches."""

from __future__ import annotations

import json
from contextlib import suppress
from random import Random

import h11

from gossipd.core.api.documents import Labels, as_unicode, encode
from gossipd.core.api.requests import WAIT_MAX_S, Refusal, Route
from gossipd.core.services.labels import ServiceLabels, decode_labels, encode_labels
from gossipd.daemon.api.access import admit
from gossipd.errors import WireError
from gossipd.model.services.password_hashes import without_hashes
from tests.fuzz.mutations import Mutator, Seed

QUERIES = ("", "any?index=7&wait=1m30s&dc=dc1", "web?passing=1&tag=a%3Db&node-meta=a:b&token=t")
LABELS = encode_labels({"web": ServiceLabels(("a=`b`", "c"), (("d", "e"),)), "db": ServiceLabels(("f",))})


class ApiInput:
    """Treats each input both as the target of a request and as a blob."""

    def __init__(self, rng: Random) -> None:
        targets = [Seed(f"{route}{query}".encode()) for route in Route for query in QUERIES]
        self._mutator = Mutator(rng, (*targets, *[Seed(LABELS)] * len(targets)))

    def draw(self) -> bytes:
        return self._mutator.mutate_bytes(self._mutator.known())

    def feed(self, data: bytes) -> None:
        for token in ("", "t"):
            with suppress(Refusal, h11.LocalProtocolError):
                head = h11.Request(method="GET", target=data, headers=[("Host", "localhost")])
                assert 0 < admit(head, token, "dc1").wait_s <= WAIT_MAX_S
        with suppress(WireError):
            for source in decode_labels(data).values():
                labels = Labels(source)
                document = b"".join(encode([labels.encoded_items, labels.encoded_meta]))
                public = [as_unicode(without_hashes(label)) for label in source.labels]
                meta = {as_unicode(key): as_unicode(value) for key, value in dict(source.meta).items()}
                assert json.loads(document.decode()) == [public, meta]
