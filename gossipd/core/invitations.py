"""The invitations that this node has made: who may use them, how often and until when. They end with the process."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf

from gossipd.core.addresses import Address, is_loopback, unpack_ip
from gossipd.core.effects import INFO, WARNING, Effect, Notice
from gossipd.core.serf.roster import Roster
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.invitation import SECRET_BYTES, Entropy, InvitationGrant, Inviter, Request, secret_text
from gossipd.core.wire.secure import Keyring
from gossipd.errors import CommandError, WireError

INVITATIONS_MAX = 16
"""Each costs 0.03 ms for every stream that no key opens."""
USES_MAX = 1000
TTL_MAX_S = 86400.0
REMEMBERED_S = 3600.0  # after its end, so that a newcomer who is late learns why it does not work
FINISH_S = 30.0  # in which a newcomer gets the present keys again, while they are being changed
SAME_NAME_S = 10.0  # until a newcomer that was let in is a member, so that its name is taken
SLEEP_MIN_S = 1.0  # of a machine; less is the time between looks at two clocks


@dataclass(slots=True)
class Use:
    name: str  # of the newcomer, not verified
    host: str
    at: float  # seconds, monotonic


@dataclass(slots=True)
class Invitation:
    id: int
    text: str = field(repr=False)  # the secret, as in the line
    inviter: Inviter = field(repr=False)
    key: bytes | None = field(repr=False)  # the cluster's when it was made: it ends when that is removed
    uses_max: int
    expires: float  # seconds, monotonic
    ended: float = inf  # when it was revoked or used for the last time
    revoked: bool = False
    uses: dict[bytes, Use] = field(default_factory=dict)  # by the key of the request

    def is_open(self, now: float) -> bool:
        return now < min(self.expires, self.ended)

    def last_use(self) -> Use | None:
        return next(reversed(self.uses.values()), None)


def never_suspended() -> float:
    """Return 0, the time for which a simulated machine has been suspended."""
    return 0.0


class Invitations:
    """Has a length, as `Envelope.invitations`."""

    def __init__(
        self, config: SwimConfig, roster: Roster, keyring: Keyring, entropy: Entropy, suspended_s: Callable[[], float]
    ) -> None:
        """`suspended_s` returns the total time for which the machine has been suspended, which `now` does not count."""
        self._config, self._roster, self._keyring, self._entropy = config, roster, keyring, entropy
        self._known: list[Invitation] = []  # open ones, and ended ones that are remembered
        self._made = 0
        self.moving = False  # this node accepts an invitation itself: its keys are about to change
        self.counters: Counter[str] = Counter()
        self._suspended_s = suspended_s
        self._slept = 0.0  # of these, what the times of all invitations account for

    def __len__(self) -> int:
        return len(self._known)

    def make(self, uses: int, ttl_s: float, now: float) -> Invitation:
        """Raises CommandError."""
        if not 1 <= uses <= USES_MAX:
            raise CommandError(f"an invitation works 1 to {USES_MAX} times, not {uses}")
        if not 1 <= ttl_s <= TTL_MAX_S:
            raise CommandError(f"an invitation lasts 1 to {TTL_MAX_S:.0f} s, not {ttl_s:.0f}")
        self._forget_old(now)
        if len(self._known) >= INVITATIONS_MAX:
            ended = [one for one in self._known if not (one.is_open(now) and self._has_key_of(one))]
            if not ended:
                raise CommandError(f"there are {INVITATIONS_MAX} open invitations already: revoke one first")
            self._known.remove(ended[0])
        self._made += 1
        secret = self._entropy(SECRET_BYTES)
        self._known.append(
            Invitation(
                self._made,
                secret_text(secret),
                Inviter(secret, self._entropy),
                self._keyring.primary,
                uses,
                now + ttl_s,
            )
        )
        return self._known[-1]

    def all_open(self, now: float) -> list[Invitation]:
        """Oldest first."""
        self._catch_up()
        return [one for one in self._known if one.is_open(now) and self._has_key_of(one)]

    def _has_key_of(self, one: Invitation) -> bool:
        return one.key in self._keyring.keys if self._keyring else one.key is None

    def guest(self, now: float) -> str:
        """A newcomer that was let in a moment ago and may be about to join, "" for none."""
        self._catch_up()
        return next((use.name for one in self._known for use in one.uses.values() if now < use.at + SAME_NAME_S), "")

    def revoke(self, id: int, now: float) -> int:
        """End this one, or all for 0. Returns how many were open."""
        found = [one for one in self.all_open(now) if id in (0, one.id)]
        for one in found:
            one.revoked, one.ended = True, now
        return len(found)

    def answer(self, frame: bytes, source: Address, now: float, out: list[Effect]) -> bytes:
        """The response to a stream that no key of the cluster opens; b"" if no invitation opens it either."""
        self._forget_old(now)
        welcome = InvitationGrant(self._config.cluster, self._config.name, self._keyring.keys)
        for one in self._known:
            try:
                request = one.inviter.read(frame)
                error = self._refusal(one, request, source[0], now)
                response = one.inviter.refuse(error) if error else one.inviter.welcome(request, welcome)
            except WireError:  # of another one; or made by someone who has the line, but no newcomer
                continue
            self._record(one, request, source[0], error, now, out)
            return response
        return b""

    def _refusal(self, one: Invitation, request: Request, host: str, now: float) -> str:
        """Why this newcomer is not let in, "" if it is."""
        last, again = one.last_use(), one.uses.get(request.key)
        if one.revoked:
            return "this invitation was revoked"
        if not self._has_key_of(one) and (again is None or now >= again.at + FINISH_S):
            return "the keys of the cluster have changed since: this needs a new invitation"
        if last is not None and len(one.uses) >= one.uses_max and again is None:
            return f"this invitation was used already, by {last.name} from {last.host}, {now - last.at:.0f} s ago"
        if now >= one.expires:
            return f"this invitation expired {now - one.expires:.0f} s ago"
        member = self._roster.table.get(request.name)
        twin = next(
            (
                use
                for use in one.uses.values()
                if use.name == request.name and use.host != host and now < use.at + SAME_NAME_S
            ),
            None,
        )
        if again is None and twin is not None:
            return _name_taken(request.name, twin.host)
        if again is None and member is not None and self._roster.is_here(request.name):
            at = unpack_ip(member.addr)
            if request.name == self._config.name and (at == host or is_loopback(host)):
                return "this line was made here: type it on the new machine"
            if at != host:
                return _name_taken(request.name, at)
        if self.moving:
            return "this machine is joining a cluster itself: try again in a few seconds"
        ours = self._config.cluster
        if request.cluster and ours and request.cluster != ours:
            return f"this is cluster {ours!r}, and the settings of this machine say {request.cluster!r}"
        return ""

    def _record(self, one: Invitation, request: Request, host: str, error: str, now: float, out: list[Effect]) -> None:
        about = f"id={one.id} name={request.name!r} source={host}"
        if error:
            self.counters["invitations refused"] += 1
            out.append(Notice(WARNING, f"invitation refused {about}: {error}", kind=f"invitation refused {one.id}"))
        elif request.key not in one.uses:  # else the newcomer did not get its response
            self.counters["invitations used"] += 1
            one.uses[request.key] = Use(request.name, host, now)
            if len(one.uses) == one.uses_max:
                one.ended = now
            out.append(Notice(INFO, f"invitation used {about} uses={len(one.uses)}/{one.uses_max}"))

    def _catch_up(self) -> None:
        """Invitations get older while the machine sleeps."""
        slept = self._suspended_s()
        missed_s = slept - self._slept
        if missed_s < SLEEP_MIN_S:
            return
        self._slept = slept
        for one in self._known:
            one.expires -= missed_s
            one.ended -= missed_s
            for use in one.uses.values():
                use.at -= missed_s

    def _forget_old(self, now: float) -> None:
        self._catch_up()
        self._known = [one for one in self._known if now < min(one.expires, one.ended) + REMEMBERED_S]


def _name_taken(name: str, host: str) -> str:
    return f"there is a member {name!r} already, at {host}: set node.name on this machine"
