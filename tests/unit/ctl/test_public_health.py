"""The public form of the health leaves the original as it is."""

from __future__ import annotations

from types import SimpleNamespace

from gossipd.ctl.public_health import public_health


def test_only_the_copy_loses_its_secrets() -> None:
    troubles = [SimpleNamespace(reason="mail.sh fails", public_reason=public) for public in ("a handler fails", "")]
    health = SimpleNamespace(node="web1", troubles=troubles)
    assert [one.reason for one in public_health(health).troubles] == ["a handler fails", "mail.sh fails"]
    assert [one.reason for one in health.troubles] == ["mail.sh fails"] * 2
