"""`gossipctl keys rotate`: replaces all encryption keys of the cluster with a new one.

The rotation has three steps: install the new key, make it the one in use, and remove the others. Each step starts only
when all members have confirmed the previous one, so the members can decrypt each other's messages even if the rotation
stops early. The next rotation removes the keys that an interrupted one has left behind, like any other old keys.

Nothing locks the cluster against a concurrent rotation. Instead, a rotation lists the keys after installing its own,
and backs off if it sees another new one. If several keys exist at the start, it first waits long enough for a rotation
in progress to change them.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, KeyResult
from gossipd.config.fingerprint import fingerprint_of_text
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.text.names import names_by_reason
from gossipd.ctl.text.output import Exit, show_message, warn
from gossipd.ctl.text.progress import Progress

ATTEMPTS_MAX = 3  # how often each step is attempted, because packets may be lost
# Bounds the loops that list keys. A single listing may be incomplete, because a response holds only about 20 keys.
LISTINGS_MAX = 20
DEFAULT_QUERY_TIMEOUT_S = 3.2  # used if the daemon reports none; this is the default for up to 9 members
QUERY_OVERHEAD_S = 1.0  # allowed per query for the RPC request and for listing the members
ABSENCE_REASONS = {"failed": "has failed", "left": "has left, or is stopped"}  # by member status
STOPPED_MESSAGE = (
    "rotation stopped, because the next step could lock these members out; the old keys are still valid. Run the "
    "command again when they are back, or after gossipctl forget. To continue without them, add --force"
)
LEFT_BEHIND_MESSAGE = "it may have only the old key; to readmit it, run: gossipctl invite"
CONCURRENT_MESSAGE = "another key change is in progress: run the command again when it has finished"
TOO_SLOW_MESSAGE = (
    "installing the new key took {:.0f} s, but should take at most {:.0f} s: gossipctl or the daemon "
    "here was stalled. The old keys are still valid; run the command again"
)


class RotationStopped(Exception):
    """The rotation stopped, because its next step could lock out members that did not confirm the last one."""


class Rotation:
    """One attempt to replace all keys of the cluster with `key`.

    With `forced`, the rotation continues without the members that do not confirm a step. `missing` maps the name of
    each such member to the reason.
    """

    def __init__(self, client: Client, key: str, forced: bool) -> None:
        self._client = client
        self._key = key
        self._forced = forced
        stats = client.stats()
        self._own_name = stats["agent"]["name"]
        query_timeout_s = float(stats.get("gossipd", {}).get("query_timeout_s", DEFAULT_QUERY_TIMEOUT_S))
        self._query_s = query_timeout_s + QUERY_OVERHEAD_S
        # The longest time that installing the new key and listing the keys afterwards can take.
        self._install_s = 2 * ATTEMPTS_MAX * self._query_s
        self.missing: dict[str, str] = {}

    def run(self) -> None:
        """Install the new key, switch to it, and remove the old keys.

        Raises RotationStopped if a member does not confirm a step, and ClientError for any other failure.
        """
        initial_keys, initially_in_use = self._wait_for_stable_keys()
        self._install_new_key(initial_keys)
        try:
            self._run_step("changing to the new key", self._client.use_key, self._key)
        except RotationStopped:
            # Switch back, because a member that joined after the installation cannot decrypt the others' messages.
            if len(initially_in_use) == 1:
                self._client.use_key(*initially_in_use)
            raise
        self._remove_old_keys()

    def _wait_for_stable_keys(self) -> tuple[set[str], set[str]]:
        """Return all keys of the cluster and those in use, once no other rotation appears to be in progress.

        Several keys mean that a rotation was interrupted or is still running. Raises ClientError if they keep changing.
        """
        previous = None
        for _ in range(LISTINGS_MAX):
            keys, in_use = self._run_step("looking for all members", self._client.list_keys)
            if len(keys) == 1 or (keys, in_use) == previous:
                return keys, in_use
            previous = keys, in_use
            # After this time, a rotation in progress will have changed the key in use.
            with Progress(lambda: "there are several keys: waiting to see whether another rotation is under way"):
                sleep(self._install_s + self._query_s)
        raise ClientError(CONCURRENT_MESSAGE)

    def _install_new_key(self, initial_keys: set[str]) -> None:
        """Install the new key on all members. If another rotation may be running, undo that and raise ClientError."""
        started = monotonic()
        self._run_step("installing the new key", self._client.install_key, self._key)
        # Of two concurrent rotations, at least the one that installs its key last sees the other's key here.
        keys, _ = self._run_step("looking for other new keys", self._client.list_keys)
        other_new_keys = keys - initial_keys - {self._key}
        took_s = monotonic() - started
        # After `_install_s`, another rotation may have concluded that this one was interrupted.
        if other_new_keys or (took_s > self._install_s and not self._forced):
            with suppress(ClientError):
                self._client.remove_key(self._key)
            raise ClientError(
                CONCURRENT_MESSAGE if other_new_keys else TOO_SLOW_MESSAGE.format(took_s, self._install_s)
            )

    def _remove_old_keys(self) -> None:
        """Remove every key but the new one, listing the keys repeatedly until none is left."""
        previous: set[str] = set()
        for _ in range(LISTINGS_MAX):
            keys, in_use = self._run_step("looking for old keys", self._client.list_keys)
            old_keys = keys - {self._key}
            # With --force, the members that were left behind may keep listing the old keys.
            if not old_keys or (self._forced and old_keys == previous):
                return
            if in_use - {self._key} and not self._forced:
                raise ClientError(CONCURRENT_MESSAGE)
            for old_key in sorted(old_keys):
                self._run_step("removing old keys", self._client.remove_key, old_key)
            previous = old_keys
        raise ClientError("cannot remove all old keys: members keep listing more")

    def _run_step(self, description: str, request: Callable[..., KeyResult], *key: str) -> tuple[set[str], set[str]]:
        """Call `request(*key)`, and repeat it up to ATTEMPTS_MAX times in all while a live member does not respond.

        Returns the keys that the members listed, and those that they use. Raises RotationStopped if a member has not
        confirmed the step, unless the rotation is forced, and ClientError if this node has not.
        """
        confirmed: set[str] = set()
        keys: set[str] = set()
        in_use: set[str] = set()
        for _ in range(ATTEMPTS_MAX):
            with Progress(lambda: description):
                result = request(*key)
            if result.done is None or result.primaries is None:
                raise ClientError("a Serf agent does not report which members have a key: connect to gossipd")
            confirmed.update(result.done)
            keys.update(result.keys)
            in_use.update(result.primaries)
            reasons = self._unconfirmed_members(confirmed, result.messages)
            if None not in reasons.values():
                break
        missing = {name: reason or "no reply" for name, reason in reasons.items()}
        if self._own_name in missing:  # continuing would cut this node off from the cluster
            raise ClientError(f"{self._own_name}: {missing[self._own_name]}")
        self.missing |= missing
        if missing and not self._forced:
            raise RotationStopped
        return keys, in_use

    def _unconfirmed_members(self, confirmed: set[str], errors: dict[str, str]) -> dict[str, str | None]:
        """Map each member that is not in `confirmed` to the reason, or to None if it simply did not respond."""
        return {
            member.name: errors.get(member.name) or ABSENCE_REASONS.get(member.status)
            for member in self._client.members()
            if member.name not in confirmed
        }


def rotate(client: Client, key: str, arguments: Arguments) -> int:
    """Rotate the cluster to `key`, report the result and any members that missed it, and return the exit status."""
    rotation = Rotation(client, key, forced=arguments.flag("force"))
    error = ""
    try:
        rotation.run()
    except RotationStopped:
        error = STOPPED_MESSAGE
    missing = dict(sorted(rotation.missing.items()))
    fingerprint = fingerprint_of_text(key)
    show_message(
        arguments,
        {"error": error, "fingerprint": fingerprint, "missing": missing},
        "" if error else f"the cluster's key is now {fingerprint}; all other keys were removed\n",
    )
    for names, count, reason in names_by_reason(missing):
        subject = f"{names}:" if count == 1 else f"each of {names}:"
        warn(f"{subject} {reason}" if error else f"{subject} {reason}; {LEFT_BEHIND_MESSAGE}")
    if error:
        warn(error)
    return Exit.PARTIAL if missing else Exit.OK
