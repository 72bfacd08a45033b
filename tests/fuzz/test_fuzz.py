"""Feeds a fixed set of inputs to each parser. `make fuzz` uses new ones, and checks time and memory."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from random import Random

import pytest

from gossipd.core.addresses import Address
from gossipd.core.swim.claim_verification import ClaimVerifier
from gossipd.core.wire.messages import Alive
from gossipd.daemon.engine import Engine
from tests.fuzz.rounds import SLOW, feed_all, run_round, shortened
from tests.fuzz.targets import TARGETS
from tests.support.slow import sized, slow

SEED = 1
INPUTS = 3000


@pytest.fixture(autouse=True)
def own_log() -> Iterator[None]:
    """Restore the daemon's logger after each test, because the targets replace its handlers."""
    logger = logging.getLogger("gossipd")
    handlers, level, propagate = logger.handlers[:], logger.level, logger.propagate
    yield
    logger.handlers[:], logger.propagate = handlers, propagate
    logger.setLevel(level)


@pytest.mark.parametrize("inputs", [INPUTS // 5, *sized([], [slow(INPUTS)])])
@pytest.mark.parametrize("mode", TARGETS)
def test_no_exception_escapes(mode: str, inputs: int) -> None:
    escaped = [finding for finding in run_round(mode, SEED, 0, inputs).findings if finding.kind != SLOW]
    assert not escaped, escaped[0].details


def test_an_exception_is_found_and_reduced_to_one_input(monkeypatch: pytest.MonkeyPatch) -> None:
    on_alive = ClaimVerifier.on_alive

    def fragile(self: ClaimVerifier, alive: Alive, *others: object, **more: object) -> None:
        if alive.port > 7946:
            raise KeyError(alive.port)
        on_alive(self, alive, *others, **more)  # type: ignore[arg-type]

    monkeypatch.setattr(ClaimVerifier, "on_alive", fragile)
    finding = next(
        finding for finding in run_round("datagram", SEED, 0).findings if finding.kind.startswith("KeyError")
    )
    short = shortened(finding)
    assert len(short.inputs) == 1
    assert isinstance(feed_all("datagram", short.inputs)[0], KeyError)


def test_an_exception_that_was_survived_and_logged_is_found_too(monkeypatch: pytest.MonkeyPatch) -> None:
    def survive(self: Engine, data: bytes, source: Address) -> None:
        logging.getLogger("gossipd.node").error("internal error", exc_info=KeyError("x"))

    monkeypatch.setattr(Engine, "receive", survive)
    target = TARGETS["datagram"](Random(1))
    with pytest.raises(KeyError):
        target.feed(b"x")
