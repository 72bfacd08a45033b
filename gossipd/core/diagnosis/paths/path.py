"""The observations of the network path between this node and one member. judge.py interprets them."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from itertools import takewhile
from math import inf
from typing import NamedTuple

from gossipd.core.addresses import Address
from gossipd.core.diagnosis.evidence.signs import NO_SIGN, Sign
from gossipd.core.diagnosis.paths.messages import PathReport
from gossipd.core.failures import ExchangeFailure
from gossipd.model.health.troubles import Reason, TroubleCause

PINGS_KEPT = 600
"""The number of small pings that a path remembers. It takes about 250 to tell 10 % loss from 2 %."""
TRIALS_KEPT = 12
"""The number of trials of each other kind that a path remembers."""


class Test(StrEnum):
    """The tests of a path, in the order in which a failure makes the later ones fail too."""

    PING = "ping"
    LOSS = "loss"
    DELAY = "delay"
    SIZE = "size"
    TCP = "tcp"
    LISTED = "listed"
    INCOMING_UDP = "incoming udp"
    INCOMING_TCP = "incoming tcp"
    CLOCK = "clock"

    __test__ = False  # pytest would take the class for a group of tests.


TESTS = tuple(Test)
TESTS_OF_THIS_NODE = (Test.LISTED, Test.INCOMING_UDP, Test.INCOMING_TCP)
"""These tests examine whether the member knows and reaches this node."""


class Grade(Enum):
    """The state of one test."""

    PASSED = auto()
    FAILED = auto()
    OPEN = auto()
    """More trials are needed."""
    SKIPPED = auto()
    """The test cannot be run, for example because the member is a Serf agent."""


class Symptom(Enum):
    """A way of failing that calls for other advice than its cause does."""

    NO_ROUTE = auto()
    """This machine has no route to the member, whatever other members do."""
    NO_WAY_BACK = auto()
    """The member receives this node's pings, but cannot reach it."""
    UNSERVED = auto()
    """A TCP connection is accepted, but the request fails."""
    ONLY_THIS_PATH = auto()
    """Other members reach the member."""
    OTHER_LISTENER = auto()
    """Something accepts connections at the member's address, but does not respond as that member."""
    ADDRESS_TAKEN = auto()
    """The member's address leads to another member, or to this node."""
    REFUSED_AFTER_SILENCE = auto()
    """The member's machine fell silent, and now some machine refuses the port at its address."""


class Result(NamedTuple):
    """The result of one test. If the test has failed, the result is called a *finding*."""

    test: Test
    outcome: Grade
    observed: Reason  # What was observed. In a finding, it is displayed after the member's name.
    cause: TroubleCause = TroubleCause.UNKNOWN
    since: float = inf  # The time of the first failed trial.
    symptom: Symptom | None = None
    is_control: bool = True  # False if a pass is too weak to show that this machine's side works.


@dataclass(slots=True)
class Trial:
    """One ping, connection or request for a ping."""

    sent: float
    ended: float = inf  # The time of the response, or of the end of the connection.
    failure: ExchangeFailure | None = None  # The way in which a connection failed.
    sign: Sign = NO_SIGN  # The member's latest sign of life when the trial was sent.

    @property
    def passed(self) -> bool:
        return self.ended < inf and self.failure is None

    @property
    def rtt_s(self) -> float:
        return self.ended - self.sent


class Trials:
    """The latest trials of one kind, in the order in which they were sent."""

    def __init__(self, kept: int = TRIALS_KEPT) -> None:
        self.all: deque[Trial] = deque(maxlen=kept)
        self.last_sent = -inf

    def add(self, trial: Trial) -> Trial:
        """Append a trial and return it."""
        self.all.append(trial)
        self.last_sent = max(self.last_sent, trial.sent)
        return trial

    def last_pass(self) -> Trial | None:
        """Return the latest trial that has passed, or None."""
        return next((trial for trial in reversed(self.all) if trial.passed), None)

    def passed_since(self, since: float) -> bool:
        """Return True if a trial that was sent at `since` or later has passed."""
        trial = self.last_pass()
        return trial is not None and trial.sent >= since

    def all_passed_since(self, since: float) -> bool:
        """Return True if every trial that was sent at `since` or later has passed."""
        return all(trial.passed for trial in takewhile(lambda trial: trial.sent >= since, reversed(self.all)))

    def unanswered(self) -> list[Trial]:
        """Return the trials after the last one that passed, oldest first."""
        latest_first = list(takewhile(lambda trial: not trial.passed, reversed(self.all)))
        return latest_first[::-1]

    def failures(self, sent_by: float) -> list[Trial]:
        """Return the unanswered trials that have failed explicitly, or were sent no later than `sent_by`."""
        return [trial for trial in self.unanswered() if trial.failure or trial.sent <= sent_by]

    def pass_all(self, now: float) -> None:
        """Record that the member has done what the unanswered trials requested, or has done it unasked."""
        for trial in self.unanswered():
            trial.ended = now
        self.all.append(Trial(now, now))


@dataclass(slots=True, eq=False)
class Path:
    """Everything that this node has observed of one member at one address. Times are in monotonic seconds."""

    name: str
    address: Address
    touched: float  # The time of the last trial. Paths that are no longer tested are dropped.

    pings: Trials = field(default_factory=lambda: Trials(PINGS_KEPT))
    padded: Trials = field(default_factory=Trials)
    relayed: Trials = field(default_factory=Trials)  # The requests to other members to ping this one.
    connections: Trials = field(default_factory=Trials)
    listings: Trials = field(default_factory=Trials)  # One for each report, which passes if it lists this node.
    incoming_udp: Trials = field(default_factory=Trials)
    incoming_tcp: Trials = field(default_factory=Trials)
    round_trips: deque[Trial] = field(default_factory=lambda: deque(maxlen=TRIALS_KEPT))  # Probes are included.

    refused_at: float = -inf  # The last time that the UDP port was refused.
    send_error: str = ""  # The reason why a packet last could not leave this machine.
    send_error_at: float = -inf
    report: PathReport | None = None  # Serf's agents send none.
    report_at: float = -inf

    finding: Result | None = None  # The first test that fails.
    confirmed_at: float = -inf  # The last time that a finding was observed.
    has_control: bool = False  # By then, another member had passed the same test since the finding began.
    lossy_at: float = -inf  # The last time that a round ended with many lost pings, but too few for a finding.
    passed_at: dict[Test, float] = field(default_factory=dict)  # When each test last passed in a way fit for a control.

    def report_since(self, since: float) -> PathReport | None:
        return self.report if self.report_at >= since else None

    def could_report_since(self, since: float) -> bool:
        """Return True if the member has responded to a trial that asks for a report, with or without one."""
        return self.padded.passed_since(since) or self.connections.passed_since(since)

    def best_connection(self, since: float) -> Trial | None:
        """Return a connection opened since `since` that has passed, or else the last one that has failed, or None."""
        ended = [trial for trial in self.connections.all if trial.sent >= since and trial.ended < inf]
        return next((trial for trial in ended if trial.passed), ended[-1] if ended else None)
