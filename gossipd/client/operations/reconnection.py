"""Connects again to a daemon that may be restarting."""

from __future__ import annotations

from time import monotonic, sleep

from gossipd.client.blocking import Client, ConnectionLost, Unreachable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from gossipd.client.calls import T

RETRY_S = 0.1  # the pause between attempts to reach a restarting daemon
RESTART_TIMEOUT_S = 30.0  # how long to wait for a daemon that restarts during a query


def reconnect(
    connect: Callable[[], Client], within_s: float, request: Callable[[Client], T]
) -> tuple[Client, T] | None:
    """Call `connect`, and then `request` on the new client, retrying for up to `within_s` seconds.

    Returns the new client and the result of `request`, or None if the daemon did not come back.
    """
    deadline = monotonic() + within_s
    while monotonic() < deadline:
        try:
            client = connect()
            return client, request(client)
        except (ConnectionLost, Unreachable):
            sleep(RETRY_S)
    return None
