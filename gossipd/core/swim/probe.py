"""One probe in progress, and the evidence that it has collected. prober.py runs it."""

from __future__ import annotations

from dataclasses import dataclass, field

from gossipd.core.addresses import Address
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.probe_history import ProbeResult
from gossipd.core.swim.table import Member

NACK_PROTOCOL = 4
"""Members that understand this protocol version send nacks."""
FIREWALL_ERROR = "EPERM"
"""The error with which the kernel rejects a packet that the local firewall drops."""


@dataclass(slots=True, eq=False)
class Probe:
    """One probe of `member` that is in progress. It is hashed by identity, as the subject of its timers."""

    seq: int
    member: Member
    incarnation: int  # The member's incarnation when the probe began.
    address: Address
    started: float
    deadline: float
    scheduled: bool  # False for a probe outside the schedule, which `Prober.verify` starts.
    helpers: dict[Address, Member] = field(default_factory=dict)  # The members that were asked for indirect pings.
    nacked_by: dict[Address, None] = field(default_factory=dict)
    refused_by: dict[str, None] = field(default_factory=dict)  # The names of the nodes that saw the port refused.
    refused_here: bool = False  # True if this node is one of them.
    tcp_result: ProbeResult = ProbeResult.NO_EVIDENCE  # The TCP ping may set TCP_ONLY, STUCK or KEY_MISMATCH.
    dialled: bool = False  # True if the TCP ping has been started.
    tcp_pending: bool = False  # True from then until its result arrives.
    in_overtime: bool = False  # True if the probe has been extended to wait for that result.
    tcp_failure: ExchangeFailure | None = None  # The failure of the TCP ping, once it has ended with one.
    send_error: str = ""  # The reason why the ping could not leave this machine, or "".
    sign_of_life: bool = False  # True after a ping, a late ack or an uncounted refusal from the member's machine.
    follows: tuple[int, ...] = ()  # For a follow-up (silent_machines.py), the sequence numbers of the earlier probes.
    follow_ups_counted: int = 0  # The number of those probes that count as follow-ups.

    @property
    def is_follow_up(self) -> bool:
        """True if this probe follows up on a silent machine."""
        return bool(self.follows)

    @property
    def found_silence(self) -> bool:
        """True if the ping left this machine, and neither the member nor its kernel has responded in any way."""
        if self.sign_of_life or self.refused_by or self.send_error:
            return False
        return self.tcp_failure is not None and self.tcp_failure.is_silence

    @property
    def may_find_process(self) -> bool:
        """True if the TCP ping has been started and has not been refused."""
        return self.dialled and (self.tcp_failure is None or self.tcp_failure.kind is not FailureKind.REFUSED)

    @property
    def nacks_expected(self) -> int:
        """The number of helpers whose protocol version has nacks."""
        return len([helper for helper in self.helpers.values() if helper.protocol_max >= NACK_PROTOCOL])

    def result_without_ack(self) -> ProbeResult:
        """Return the result to record if the probe ends without an ack by UDP."""
        if self.send_error == FIREWALL_ERROR:
            return ProbeResult.BLOCKED
        if self.refused_here and self.tcp_result is ProbeResult.NO_EVIDENCE:
            return ProbeResult.REFUSED
        if self.refused_here and self.tcp_result is ProbeResult.TCP_ONLY:
            return ProbeResult.UDP_REFUSED
        return self.tcp_result

    def helper_report(self) -> str:
        """Describe how many helpers sent a nack and which ones were silent. Return "" if none was asked."""
        asked = len(self.helpers)
        nacks = min(len(self.nacked_by), asked)
        silent = [helper.name for address, helper in self.helpers.items() if address not in self.nacked_by]
        parts = []
        if nacks:
            parts.append(f"{nacks} of {asked} other members got no ack either")
        # If the numbers do not add up, some helpers responded from another address, and it is unknown which.
        if silent and len(silent) + len(self.nacked_by) <= asked:
            parts.append(f"{' and '.join(silent)} did not respond")
        return ", ".join(parts)
