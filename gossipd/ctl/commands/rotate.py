"""gossipctl keys rotate."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, KeyResult
from gossipd.config.fingerprint import fingerprint_of_text
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.output import Exit, printable, show, warn
from gossipd.ctl.progress import Progress

TRIES = 3  # of each step, as packets get lost
LISTINGS_MAX = 20  # each has only as many keys as fit a response: about 20
QUERY_S = 3.2  # the time limit of a query, if the daemon does not say: the default for up to 9 members
SLACK_S = 1.0  # for each query, to ask the daemon and to list the members
ABSENT = {"failed": "has failed", "left": "has left, or is stopped"}  # by status
NO_REPLY = "no reply"
STOPPED = (
    "stopped, as the next step could shut them out; the old keys are still valid. Repeat the command when they "
    "are back, or after gossipctl forget. --force goes on without them"
)
LEFT_BEHIND = "it may have only the old key; gossipctl invite lets it in again"
TWO_AT_ONCE = "somebody else is changing the keys, too: repeat this when that is done"
TOO_LATE = (
    "installing the new key took {:.0f} s, and its queries take {:.0f} s at most: gossipctl or the daemon "
    "here was held up. The old keys are still valid; repeat the command"
)


class Stopped(Exception):
    """The next step could shut members out."""


class Rotation:
    """Replaces all keys by `key`, in steps: each begins when all members have confirmed the one before. So they can
    read each other wherever it ends, and what an interrupted rotation left are old keys for the next one.

    `forced`: go on without the members that do not confirm a step.
    """

    def __init__(self, client: Client, key: str, forced: bool) -> None:
        self._client, self._key, self._forced = client, key, forced
        stats = client.stats()
        self._own = stats["agent"]["name"]
        self._query_s = float(stats.get("gossipd", {}).get("query_timeout_s", QUERY_S)) + SLACK_S
        self._install_s = 2 * TRIES * self._query_s  # the longest that the two steps before the change can take
        self.missing: dict[str, str] = {}  # members that did not confirm a step -> why

    def run(self) -> None:
        """Raises Stopped and ClientError."""
        client, key = self._client, self._key
        keys, used = self._settled_keys()
        begun = monotonic()
        self._on_all("installing the new key", client.install_key, key)
        # of two rotations, at least the one that installs its key last sees the other one's here
        others = self._on_all("looking for other new keys", client.list_keys)[0] - keys - {key}
        took_s = monotonic() - begun
        if others or (took_s > self._install_s and not self._forced):  # others take it for interrupted by now
            with suppress(ClientError):
                client.remove_key(key)
            raise ClientError(TWO_AT_ONCE if others else TOO_LATE.format(took_s, self._install_s))
        try:
            self._on_all("changing to the new key", client.use_key, key)
        except Stopped:  # one that joined since the new key was installed cannot read the others now
            if len(used) == 1:
                client.use_key(*used)
            raise
        before: set[str] = set()
        for _ in range(LISTINGS_MAX):
            keys, in_use = self._on_all("looking for old keys", client.list_keys)
            old = keys - {key}
            if not old or (self._forced and old == before):  # members that were left behind may still list them
                return
            if in_use - {key} and not self._forced:
                raise ClientError(TWO_AT_ONCE)
            for one in sorted(old):
                self._on_all("removing old keys", client.remove_key, one)
            before = old
        raise ClientError("members list more and more old keys")

    def _settled_keys(self) -> tuple[set[str], set[str]]:
        """All keys, and those in use. Several are there after an interrupted rotation, or during one."""
        before = None
        for _ in range(LISTINGS_MAX):
            found = self._on_all("looking for all members", self._client.list_keys)
            if len(found[0]) == 1 or found == before:
                return found
            before = found
            # a rotation that is under way has changed the key in use by then
            with Progress(lambda: "there are several keys: waiting to see whether another rotation is under way"):
                sleep(self._install_s + self._query_s)
        raise ClientError(TWO_AT_ONCE)

    def _on_all(self, step: str, ask: Callable[..., KeyResult], *key: str) -> tuple[set[str], set[str]]:
        """Until every known member has confirmed it. The keys that they listed, and those in use."""
        confirmed: set[str] = set()
        keys: set[str] = set()
        in_use: set[str] = set()
        for _ in range(TRIES):
            with Progress(lambda: step):
                result = ask(*key)
            if result.done is None or result.primaries is None:
                raise ClientError("a Serf agent does not report which members have a key: connect to gossipd")
            confirmed.update(result.done)
            keys.update(result.keys)
            in_use.update(result.primaries)
            missing = self._missing(confirmed, result.messages)
            if NO_REPLY not in missing.values():
                break
        if self._own in missing:  # it would cut itself off, and could not go on
            raise ClientError(f"{self._own}: {missing[self._own]}")
        self.missing |= missing
        if missing and not self._forced:
            raise Stopped
        return keys, in_use

    def _missing(self, confirmed: set[str], messages: dict[str, str]) -> dict[str, str]:
        return {
            member.name: messages.get(member.name) or ABSENT.get(member.status, NO_REPLY)
            for member in self._client.members()
            if member.name not in confirmed
        }


def rotate(client: Client, key: str, arguments: Arguments) -> int:
    rotation = Rotation(client, key, arguments.flag("force"))
    error = ""
    try:
        rotation.run()
    except Stopped:
        error = STOPPED
    missing = dict(sorted(rotation.missing.items()))
    fingerprint = fingerprint_of_text(key)
    show(
        arguments,
        {"error": error, "fingerprint": fingerprint, "missing": missing},
        "" if error else f"the key of the cluster is {fingerprint} now, and all others are removed\n",
    )
    for name, why in missing.items():
        warn(f"{printable(name)}: {why}" if error else f"{printable(name)}: {why}; {LEFT_BEHIND}")
    if error:
        warn(error)
    return Exit.PARTLY if missing else Exit.OK
