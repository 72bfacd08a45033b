"""Prepares a daemon's health for output that is meant to leave its machine."""

from __future__ import annotations

from copy import copy

from gossipd.client.records import Health
from gossipd.model.health.advice import advice_text
from gossipd.model.health.troubles import details_advice


def public_health(health: Health) -> Health:
    """Return a copy whose troubles quote neither scripts nor their output. It shares all other parts."""
    public = copy(health)
    public.troubles = [copy(one) if one.public_reason else one for one in health.troubles]
    advice = details_advice(health.node)
    for trouble in public.troubles:
        if trouble.public_reason:
            trouble.reason = trouble.plural_reason = trouble.public_reason
            trouble.advice = advice_text(advice)
            trouble.advice_parts = list(advice)
            trouble.advice_member = health.node
    return public
