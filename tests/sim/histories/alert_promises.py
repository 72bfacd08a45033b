"""Compares the messages of a `trouble` handler with the model: promises 6 to 9 under GUARANTEES in gossipd(8).

A *fact* is ("member", NAME), ("instance", NAME) or ("outage", SERVICE).
"""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf

from tests.sim.histories.model import REBOOT_TIMEOUT_S, SERVICES, Machine
from tests.sim.histories.promises import SPREAD_S, Promises

AFTER_S = 30.0
DUE_S = AFTER_S + 45.0  # The same limit holds for one machine and for all but one.
STARTUP_S = 180.0
REBOOT_S = 600.0
KEEPERS = 5
NOTICE_S = 15.0  # An all-clear cannot know of a relapse that is this recent.
SLOW_NOTICE_S = 60.0  # After a failure, gossip may miss a member.


@dataclass
class Mail:
    at: float
    sender: Machine
    document: dict
    audience: set[Machine]  # Those that can know of it.
    is_recorded: bool = False  # Its sender has lived to see the script end.

    @property
    def facts(self):
        facts = set()
        for group in self.document["groups"]:
            kind = "instance" if group["cause"] in ("service", "outage") else "member"
            facts |= {(kind, name) for name in group["members"]}
            facts |= {("outage", name) for name in group["services"] if group["cause"] != "service"}
        return facts


@dataclass
class Episode:
    fact: tuple[str, str]
    began: float
    observers: set[Machine]  # Those that can see it, and have run ever since.
    due_at: float
    present: set[Machine] = field(default_factory=set)  # Those that ran while it became due.


class AlertPromises(Promises):
    def __init__(self, world, model, processes):
        super().__init__(world, model, processes)
        self.broken = ()
        self.silent_until = -inf
        self.mails = []
        self._well_at = {}
        self._first_left = {}
        self._episodes = {}
        self._owed = []
        self._in_touch = set()
        self._disturbed_at = -inf  # The last time with a partition, packet loss or a frozen process.
        self._broken_at = -inf
        self._changes = -1  # The first step creates the cluster.

    def _is_disturbed(self):
        model = self._model
        return bool(model.cut_off or model.is_lossy or any(one.is_paused for one in model.machines.values()))

    def _sent(self, state):
        return [mail for mail in self.mails if mail.document["state"] == state]

    def deliver(self, sender, document):
        """Return the mail, or None if the channel does not take it."""
        if "*" in self.broken or sender.name in self.broken:
            return None
        mail = Mail(self._world.now, sender, document, self.audience(sender, must_stay=False))
        self.mails.append(mail)
        if document["state"] == "over":
            self._check_all_clear(mail)
        return mail

    # 6. An all-clear is true

    def _note_healthy(self):
        for one in self._model.machines.values():
            if one.is_up:
                self._well_at["member", one.name] = self._world.now
            if one.serves:
                self._well_at["instance", one.name] = self._well_at["outage", one.service] = self._world.now

    def _check_all_clear(self, mail):
        self._note_healthy()
        model, summary = self._model, mail.document["summary"]
        ids = {one.document["id"] for one in self._sent("begun")}
        self._expect("6 follows its alert", mail.document["id"] in ids, f"{summary!r} has no alert")
        is_slow = max([self._disturbed_at, *model.faults]) > mail.at - 2 * SLOW_NOTICE_S
        left = (name for name in model.ever_left if self._first_left.get(name, inf) < mail.at - REBOOT_S + NOTICE_S)
        removed = {*left, *model.forgotten_at, *model.displaced}
        for kind, name in sorted(mail.facts):
            notice_s = SLOW_NOTICE_S if is_slow and kind != "member" else NOTICE_S
            is_true = self._well_at.get((kind, name), -inf) >= mail.at - notice_s
            if kind == "outage":
                is_removal = removed and "been removed" in mail.document["text"]
            else:
                is_removal = name in removed and " no longer " in mail.document["text"]
            self._expect("6 true", is_true or is_removal, f"{mail.sender.name} sends {summary!r} for {kind} {name}")

    # 7 and 8. An alert is delivered, and in time whatever the size of the outage

    def review_change(self, machine):
        """Allow no extra time, because the limits for alerts include a push/pull."""

    def review_start(self, machine):
        """Do nothing, because these histories have no events."""

    def update_links(self):
        super().update_links()
        self._first_left = dict.fromkeys(self._model.ever_left, self._world.now) | self._first_left
        if self._is_disturbed():
            self._disturbed_at = self._world.now
        for episode in self._episodes.values():
            episode.observers &= set(self._model.running())

    def check_continuously(self):
        model, now = self._model, self._world.now
        self.update_links()
        if self.broken:
            self._broken_at = now
        self._note_healthy()
        wrong = {}
        for one in model.machines.values():
            if (one.status == "failed" and not one.is_drained) or one.stop == "reboot":
                wrong["member", one.name] = [one]
            elif one.is_up and not one.serves and not one.is_drained:
                wrong["instance", one.name] = [one]
        for service in SERVICES:
            providers = [one for one in model.machines.values() if one.service == service]
            if providers and not any(one.serves or one.is_paused for one in providers):
                wrong["outage", service] = providers
        self._episodes = {fact: self._episodes.get(fact) or self._begin(fact, who) for fact, who in wrong.items()}
        for fact, episode in self._episodes.items():
            self._follow(episode, wrong[fact])
        self._in_touch = {pair for pair, since in self._links.items() if now >= since + SPREAD_S}

    def _begin(self, fact, machines):
        now = self._world.now
        steady = [
            one for one in machines if fact[0] != "member" or (one.witnesses and now >= one.changed_at + SPREAD_S)
        ]
        observers = [one for one in self._model.running() if any((one, other) in self._in_touch for other in steady)]
        joined_at = max([*self._links.values(), *self._model.faults], default=now)
        is_starting = fact[0] == "instance" and now < joined_at + NOTICE_S
        due_at = now + DUE_S + (STARTUP_S if is_starting else 0)
        if fact[0] == "member" and machines[0].stop == "reboot":
            due_at += REBOOT_TIMEOUT_S
        return Episode(fact, now, set(observers), due_at)

    def _follow(self, episode, machines):
        model, now = self._model, self._world.now
        if episode.due_at == inf:
            return
        episode.present.update(model.running())
        if now < max(episode.due_at, self.silent_until + NOTICE_S):
            return
        episode.due_at = inf
        is_removed = any(one.name in model.displaced or one.name in model.forgotten_at for one in machines)
        if is_removed or not episode.observers:
            self._excuse("7 delivered", "no member has watched it throughout")
        elif self._lossy_at >= episode.began or (episode.fact[0] != "member" and self._disturbed_at >= episode.began):
            self._excuse("7 delivered", "the network has hidden it")
        else:
            self._owed.append(episode)
            if self._broken_at < episode.began - 2 * DUE_S:
                self._expect(
                    "8 in time", self._is_told(episode), f"{episode.fact} since {episode.began:.0f} s has no alert"
                )

    def _is_told(self, episode):
        """Return True if an alert names the fact, and had no all-clear before it began."""
        cleared = {mail.document["id"] for mail in self._sent("over") if mail.at < episode.began + SPREAD_S}
        told = {fact for mail in self._sent("begun") if mail.document["id"] not in cleared for fact in mail.facts}
        kind, name = episode.fact
        if kind == "instance" and {("member", name), ("outage", self._model.machines[name].service)} <= told:
            return True  # An open alert says that the service is out because of this machine.
        return episode.fact in told

    def _is_cleared_later(self, mail):
        return mail.facts <= {fact for over in self._sent("over") if over.at > mail.at for fact in over.facts}

    def check_after_calm(self):
        running = set(self._model.running())
        for episode in self._owed:
            if self._is_told(episode) or episode.present <= running:
                self._expect("7 delivered", self._is_told(episode), f"{episode.fact} at {episode.began:.0f} s is lost")
            else:
                self._excuse("7 delivered", "its record was lost")
        cleared = {mail.document["id"] for mail in self._sent("over")}
        for mail in self._sent("begun"):
            if mail.document["id"] not in cleared and len(running) == 1 < len(self._model.machines):
                self._excuse("7 ends", "it is left alone")
            elif mail.document["id"] not in cleared and self._model.displaced & {name for _, name in mail.facts}:
                self._excuse("7 ends", "its member's address was reused")
            elif mail.document["id"] not in cleared and not mail.is_recorded and self._is_cleared_later(mail):
                self._excuse("7 ends", "its sender died during the script, and a duplicate has the all-clear")
            elif mail.document["id"] in cleared or mail.sender in running:
                self._expect("7 ends", mail.document["id"] in cleared, f"{mail.document['summary']!r} stays open")
            else:
                self._excuse("7 ends", "its record was lost")
        self._check_number()

    # 9. The number of alerts

    def count_step(self, step):
        if step.split()[0] not in ("wait", "mail", "calm", "heal", "restart"):
            self._changes += 2 if step.split()[0] in ("flap", "reboot") else 1  # An outage may precede the timeout.

    def _check_number(self):
        """Check that no step causes more than one alert in each part of the cluster, and that none is repeated."""
        parts = 1 if self._disturbed_at == -inf else 2
        alerts = {mail.document["id"]: mail.document["summary"] for mail in self._sent("begun")}
        if self._lossy_at > -inf:
            parts = len(self._model.machines)  # Each path is a trouble of its own.
        self._expect("9 number", len(alerts) <= parts * self._changes, f"the alerts are {[*alerts.values()]}")
        first = {}
        for mail in (*self._sent("begun"), *self._sent("over")):
            earlier = first.setdefault((mail.document["id"], mail.document["state"]), mail)
            was_cut_short = any(abs(at - earlier.at) < NOTICE_S for at in self._model.faults)
            if earlier is not mail and mail.at < earlier.at + NOTICE_S and len(self._model.machines) > KEEPERS:
                self._excuse("9 once", "a member beyond the first five has sent it too")
            elif earlier is not mail and (was_cut_short or mail.sender not in earlier.audience or parts > 1):
                self._excuse("9 once", "its sender could not pass it on")
            else:
                self._expect("9 once", earlier is mail, f"{mail.document['summary']!r} is repeated")

    @contextmanager
    def one_incident(self, machine, episodes):
        """Check that a service that fails this often in the block causes at least one alert, and at most two."""
        fact, began = ("instance", machine.name), self._world.now
        yield
        if max(self._disturbed_at, self._broken_at, *self._model.faults) < began - DUE_S:
            count = sum(fact in mail.facts and mail.at > began for mail in self._sent("begun"))
            is_told = episodes <= 5 or self._is_told(Episode(fact, began, set(), inf))
            self._expect("9 recurring", count <= 2 and is_told, f"{episodes} failures cause {count} alerts")
