"""Compares the members with the model. The promises and their exceptions are those under GUARANTEES in gossipd(8).

Expected values come from the model alone. The members' lists only decide whether two of them are *in touch*: both run,
the network between them works, and each has listed the other as alive for SPREAD_S.
"""

from __future__ import annotations

from collections import Counter
from math import inf

from gossipd.core.serf.tags import decode_tags
from tests.sim.checkers import status_at
from tests.sim.faults import check
from tests.sim.histories.model import SERVICES, Machine, Message, Model
from tests.sim.histories.process import Process
from tests.sim.world import RUNNING, SILENT, World
from tests.support.serf import replay

SAVE_S = 0.5
SPREAD_S = 2.0
LOSSY_SPREAD_S = 12.0  # A push/pull may take until its timeout.
FILE_S = 5.0
DNS_S = 15.0
DETECTION_S = 75.0  # A member that is cut off marks all others as failed within this time.
CALM_S = 120.0
SILENT_S = 300.0  # A machine that has been silent for this long gets no traffic.
GOSSIP_TO_FAILED_S = 60.0
RECENT_S = 900.0  # `status` reports repeated outages and stalls for this long.
LISTED_S = 24 * 3600.0
REMEMBERED_S = 4 * 24 * 3600.0

REAPED = "the member may be reaped"


class Broken(Exception):
    """A promise was broken. The arguments are its name and a description."""


def service_tag(machine: Machine) -> dict[str, str]:
    up, down = {
        "": ("80", "80:down:refused"),
        "steady": ("80:::80,81", "81:::80/refused,81"),
        "together": ("80:::80,81", "80:down:refused:80/refused,81/refused"),
    }[machine.second]
    if not machine.is_listed:
        return {f"retired:{machine.service}": "yes"} if machine.is_dismissed else {}
    return {f"service:{machine.service}": up if machine.is_healthy else down}


class Promises:
    """`counts` says how often each promise was checked, and how often each exception decided a check."""

    def __init__(self, world: World, model: Model, processes: dict[str, Process]) -> None:
        self._world = world
        self._model = model
        self._processes = processes
        self._links: dict[tuple[Machine, Machine], float] = {}  # Since when two machines have listed each other.
        self._reunions: dict[tuple[Machine, Machine], float] = {}  # When two met that had run apart for a day.
        self._audiences: list[tuple[float, Machine, bool, set[Machine]]] = []
        self._lossy_at = -inf
        self._parted_at: dict[tuple[Machine, float], float] = {}  # By observer, and by the time of the database's stop.
        self.counts = Counter()

    def _expect(self, promise: str, holds: object, otherwise: str) -> None:
        self.counts[promise] += 1
        if not holds:
            raise Broken(promise, f"at {self._world.now:.1f} s, {otherwise}")

    def _excuse(self, promise: str, exception: str) -> None:
        self.counts[f"{promise}, except: {exception}"] += 1

    # Who is in touch

    def update_links(self) -> None:
        model, now = self._model, self._world.now
        running = model.running()
        lists = {(one, other) for one in running for other in running if self._lists(one, other)}
        pairs = [(one, other) for one in running for other in running if {(one, other), (other, one)} <= lists]
        for one, other in set(pairs) - self._links.keys():
            if one.former_peers and not one.met and other.created_at >= one.created_at:
                one.has_met_new_node_first |= all(one not in pair for pair in self._links)
            if now > max(one.met.get(other.name, -inf), one.started_at, other.started_at) + LISTED_S:
                self._reunions[one, other] = now
        self._links = {pair: self._links.get(pair, now) for pair in pairs}
        for (one, other), since in self._links.items():
            if now >= since + SPREAD_S:
                one.met[other.name] = now
                one.joined_at = min(one.joined_at, now)
                other.witnesses.add(one)
                if unmet := model.unmet.get(other.name):
                    unmet[:] = [witnesses for witnesses in unmet if one not in witnesses]
        self._audiences = [entry for entry in self._audiences if now <= entry[0]]
        for _, sender, must_stay, audience in self._audiences:
            audience &= {one for one in running if model.has_path(one, sender)}
            if must_stay:
                audience &= {one for one in running if (one, sender) in self._links}
        if model.is_lossy:
            self._lossy_at = now

    def _lists(self, one: Machine, other: Machine) -> bool:
        """Return True if `one` reaches and lists `other`. A link begins only once it has the current record."""
        member = self._processes[one.name].node.member(other.name)
        if one is other or not member or not self._model.has_path(one, other):
            return False
        is_current = (one, other) in self._links or member.meta == self._processes[other.name].node.serf.node_meta()
        return is_current and member.status == "alive" and member.address[0] == other.ip

    def review_change(self, machine: Machine) -> None:
        """Allow more time for a change of tags whose gossip may be wasted on members that have just been lost."""
        model, host = self._model, self._world.hosts[machine.name]
        lost = [one for one in model.machines.values() if not (one.is_up and model.has_path(one, machine))]
        recent = any(at > self._world.now - GOSSIP_TO_FAILED_S for at in model.faults)
        if recent and any(status_at(host, one.name) in ("alive", "failed") for one in lost):
            self._excuse("3 files", "the change came soon after a failure")
            self._links = {pair: since for pair, since in self._links.items() if machine not in pair}

    def audience(self, sender: Machine, must_stay: bool) -> set[Machine]:
        """Return the machines in touch with `sender`. Those that lose touch within SPREAD_S drop out of the set."""
        now = self._world.now
        audience = {one for (one, other), since in self._links.items() if other is sender and now >= since + SPREAD_S}
        self._audiences.append((now + SPREAD_S, sender, must_stay, audience))
        return audience

    def is_established(self) -> bool:
        """Return True if at least two machines run, and all are in touch."""
        running, now = self._model.running(), self._world.now
        links = [self._links.get((one, other), inf) for one in running for other in running if one is not other]
        return bool(links) and now >= max(links) + SPREAD_S

    # The moments of the checks

    def check_continuously(self) -> None:
        self.update_links()
        self._check_instances({pair: self._world.now - max(at, pair[1].changed_at) for pair, at in self._links.items()})
        self._check_last_resort()
        self._check_unlisted_failures()

    def check_after_calm(self) -> None:
        running = self._model.running()
        for observer in running:
            self._expect("1 members", self._world.hosts[observer.name].state is RUNNING, f"{observer.name} has exited")
            for machine in running:
                self._check_alive(observer, machine)
            for machine in self._model.departed():
                self._check_departed(observer, machine)
            self._check_strangers(observer)
        for machine in self._model.departed():
            self._check_agreement(machine)
        for message in self._model.messages.values():
            self._check_delivery(message)
        if len(running) > 1:
            self._check_instances({(one, other): CALM_S for one in running for other in running})
        foreign = [name for one in self._model.machines.values() for name in one.former_peers]
        for observer in running:
            if observer.former_peers or any(status_at(self._world.hosts[observer.name], name) for name in foreign):
                self._excuse("4 status", "it lists a former cluster as failed, and may use it as a last resort")
                continue
            if len(running) > 1:
                self._check_removals(observer)
            self._check_status(observer)

    # 1. Members

    def _check_alive(self, observer: Machine, machine: Machine) -> None:
        member = self._processes[observer.name].node.member(machine.name)
        seen = member and (str(member.status), member.address[0], dict(decode_tags(member.meta)))
        drained = "80:drained::80,81" if machine.second else "80:drained"
        service = {f"service:{machine.service}": drained} if machine.is_drained else service_tag(machine)
        wanted = "alive", machine.ip, machine.tags | service
        self._expect("1 members", seen == wanted, f"{observer.name} lists {machine.name} as {seen}, not {wanted}")

    def _check_departed(self, observer: Machine, machine: Machine) -> None:
        if not any(machine.name in one.saved_names for one in self._model.running()):
            self.counts["1 not checked: no running machine has ever listed it"] += 1
            return
        allowed = self._allowed_statuses(observer, machine)
        seen = str(status_at(self._world.hosts[observer.name], machine.name))
        text = f"{observer.name} lists {machine.name} as {seen!r}, not as one of {list(allowed)}"
        self._expect("1 departures", seen in allowed, text)
        if allowed[seen]:
            self._excuse("1 departures", allowed[seen])
        if seen == "left" and "failed" not in allowed and machine.name not in self._model.displaced:
            kind = self._stop_at(observer.name, machine)
            # An attempt to forget a member is a forced leave.
            if self._model.forgotten_at.get(machine.name, -inf) < machine.ended_at:
                self._expect("1 stops", kind == machine.stop, f"{observer.name} has {kind!r} for {machine.name}")
                self._check_time_of_leave(observer, machine)

    def _check_strangers(self, observer: Machine) -> None:
        """Check that a member lists neither the former peers of a moved machine, nor a retired one as failed."""
        host, model = self._world.hosts[observer.name], self._model
        for moved in (one for one in model.machines.values() if one.former_peers and one is not observer):
            listed = [name for name in moved.former_peers if status_at(host, name)]
            if listed and moved.has_met_new_node_first:
                self._excuse("1 no strangers", "the first contact of a moved machine was a new one")
            else:
                self._expect("1 no strangers", not listed, f"{observer.name} lists {listed} of another cluster")
        for machine in model.departed():
            if machine.has_retired and observer in machine.witnesses and not model.unmet.get(machine.name):
                text = f"{observer.name} saw {machine.name} retire, and lists it as failed"
                self._expect("1 no strangers", status_at(host, machine.name) != "failed", text)

    def _check_time_of_leave(self, observer: Machine, machine: Machine) -> None:
        """Check that a leave does not seem more recent to a member that has learned of it late."""
        since = self._processes[observer.name].node.member(machine.name).since
        late_s = self._world.hosts[observer.name].world_time(since) - machine.ended_at
        paused_s = sum(length for _, length in self._model.delays)
        text = f"{observer.name} dates the leave of {machine.name} {late_s:.0f} s late"
        self._expect("1 times", late_s < DETECTION_S + paused_s + self._clock_error_s(), text)

    def _check_agreement(self, machine: Machine) -> None:
        """Check that all members list a departure alike, even if none of them can know what has really happened."""
        views = {}
        for observer in self._model.running():
            status = str(status_at(self._world.hosts[observer.name], machine.name))
            is_withheld = machine.name in self._processes[observer.name].node.serf.snapshot.withheld
            if status and is_withheld and (self._may_be_reaped(machine) or self._was_beyond_split(machine)):
                self._excuse("1 agreement", "a returning node keeps a reaped member to itself")
            elif status or not self._may_be_reaped(machine):
                views[status, self._stop_at(observer.name, machine)] = observer.name
        self._expect("1 agreement", len(views) <= 1, f"the members differ about {machine.name}: {views}")

    def _clock_error_s(self) -> float:
        return sum(one.clock_error_s for one in self._model.machines.values())

    def _stop_at(self, observer: str, machine: Machine) -> str:
        member = self._processes[observer].node.member(machine.name)
        return member.stop if member else ""

    def _may_be_reaped(self, machine: Machine) -> bool:
        """Return True if a machine ended a day ago, or if a member has not been in touch with it for so long."""
        times = (
            one.met.get(machine.name, one.seen_alive.get(machine.name, inf)) for one in self._model.machines.values()
        )
        return self._world.now > min(machine.ended_at, *times) + LISTED_S

    def _was_beyond_split(self, machine: Machine) -> bool:
        """Return True if a machine has ended during a split of a day, and only one side has ever met it."""
        name = machine.name
        knowing = [one for one in self._model.running() if name in one.met]
        later = {one for (one, other), at in self._reunions.items() if at > machine.ended_at and name not in other.met}
        return bool(knowing) and later.issuperset(knowing)

    def _allowed_statuses(self, observer: Machine, machine: Machine) -> dict[str, str]:
        """Return each status that a departed machine may have, with its exception. The status "" means unlisted."""
        model, now, name = self._model, self._world.now, machine.name
        running = set(model.running())
        forgetting = model.forgotten.get(name)
        if forgetting and forgetting.witnesses & running and now < forgetting.at + REMEMBERED_S:
            # A paused member is no witness, but may still receive a leave.
            is_overheard = machine.status == "left" and any(0 <= machine.ended_at - at <= s for at, s in model.delays)
            if forgetting.witnesses & machine.witnesses or not (machine.witnesses or is_overheard):
                return {"": ""}
        allowed = {machine.status: ""}
        met_at = max(one.met.get(name, -inf) for one in running)
        is_unordered = bool(model.unmet.get(name))
        if self._may_be_reaped(machine) and now > observer.met.get(name, -inf) + LISTED_S:
            allowed[""] = REAPED
        elif name in model.forgotten_at and (is_unordered or met_at < model.forgotten_at[name]):
            allowed[""] = "the name was once forgotten"
        elif self._was_beyond_split(machine) and name not in observer.met:
            allowed[""] = "it came and went beyond a split"
        if is_unordered or not any(now < one.met[name] + LISTED_S for one in machine.witnesses & running):
            reason = REAPED if now > machine.ended_at + LISTED_S else "no witness runs"
            allowed.setdefault("failed", reason)
            if name in model.ever_left:
                allowed.setdefault("left", reason)
        if name in model.displaced:
            allowed.setdefault("left", "its address was reused")
        return allowed

    def check_member_event(self, observer: Machine, names: list[str]) -> None:
        strangers = sorted({*names} - {*observer.seen_alive, *observer.former_peers, observer.name})
        self._expect("1 no old news", not strangers, f"{observer.name} has an event for {strangers}")

    # 2. Events

    def check_run(self, message: Message, machine: Machine) -> None:
        if machine in message.may_repeat and machine in message.runs:
            message.may_repeat.remove(machine)
            self._excuse("2 runs once", "its sender crashed as its wait ended")
            return
        told = message.unrecorded.get(machine)
        # Its own snapshot may offer the run again too, as one that still waits.
        has_mark = machine.found_at < inf and set() < message.holders - {machine} <= (told or set())
        has_mark &= self._world.now < message.runs.get(machine, inf) + LISTED_S
        if told is not None and (message.name.startswith("query") or not (has_mark or machine.disk_fault)):
            self._excuse("2 runs once", "neither its disk nor its peers have recorded the run")
            return
        pauses = self._model.delays
        was_frozen = any(at - SPREAD_S <= message.sent_at < machine.started_at <= at + s for at, s in pauses)
        if told is not None and was_frozen and not has_mark:
            self._excuse("2 runs once", "it restarted without a record while a frozen daemon had the event")
            return
        self._expect("2 runs once", machine not in message.runs, f"{message.name} runs twice on {machine.name}")
        if message.sent_at < machine.created_at <= self._spread_until(message) + machine.created_lag_s:
            self._excuse("2 not before creation", "it was still on its way")
        elif machine.former_peers:
            self._excuse("2 not before creation", "it has the state of another cluster, and is not new")
        else:
            text = f"{message.name} runs on {machine.name}, which is {machine.created_at - message.sent_at:.1f} s newer"
            self._expect("2 not before creation", machine.created_at <= message.sent_at, text)

    def review_start(self, machine: Machine) -> None:
        """Let a machine join as a new member if it has dropped all others, and the model gives it reason to."""
        model = self._model
        oldest = self._world.now - LISTED_S
        expected = {
            name
            for name, at in machine.met.items()
            if at > max(oldest, model.retired_at.get(name, -inf), model.forgotten_at.get(name, -inf))
        } - model.displaced
        if machine.met and not expected and not replay(self._world.hosts[machine.name].disk).peers(machine.name):
            self._excuse("2 delivered", "it has dropped all members")
            machine.joined_at = inf

    def review_first_contact(self, sender: Machine) -> None:
        """Allow one repeat of an event that a crash has left in the snapshot, if the first contact may lack it."""
        machines, host = self._model.machines.values(), self._world.hosts[sender.name]
        found = {one for one in machines if one is not sender and status_at(host, one.name) in ("alive", "leaving")}
        for message in self._model.messages.values():
            if message.sender is sender and message.is_still_saved:
                message.is_still_saved = False
                if found - message.holders:
                    message.may_repeat = set(machines)

    def _spread_until(self, message: Message) -> float:
        """Return until when a message may seem new, because it was on the network or in a paused process."""
        paused_s = sum(length for start, length in self._model.delays if start + length >= message.sent_at)
        is_slow = self._lossy_at >= message.sent_at or message.name.startswith("query")
        return message.sent_at + paused_s + message.clock_lag_s + (LOSSY_SPREAD_S if is_slow else SPREAD_S)

    def _check_delivery(self, message: Message) -> None:
        running = self._model.running()
        members = {one for one in running if one.joined_at <= message.sent_at}
        due = set(message.due)
        if message.holders.intersection(running):
            due |= members
        elif members - due and message.name.startswith("event"):
            self._excuse("2 delivered", "no running process has the event")
        for machine in sorted(due, key=lambda one: one.name):
            if machine not in message.runs and message.sent_at <= machine.unrecorded_until:
                self._excuse("2 delivered", "its disk has failed")
            elif machine not in message.runs and machine.may_seem_newer_than(message.sent_at):
                self._excuse("2 delivered", "its clocks have stood still for longer than it had existed")
            elif machine in running or not machine.script_s:
                self._expect("2 delivered", machine in message.runs, f"{machine.name} has missed {message.name}")

    # 3. DNS and generated files

    def _check_instances(self, stable_s: dict[tuple[Machine, Machine], float]) -> None:
        """Check each observer's view of an instance that has been reachable and unchanged for this long."""
        for name in dict.fromkeys(observer.name for observer, _ in stable_s):
            if not self._processes[name].is_worth_comparing():
                continue
            outdated = self._processes[name].outdated_services()
            self._expect("3 DNS", not outdated, f"the catalog of {name} has missed a change of {outdated}")
            agrees = all(map(self._processes[name].api_agrees_with_dns, self._processes[name].files))
            self._expect("3 DNS", agrees, f"the API of {name} differs from its DNS")
        for promise, due_s, read in ("3 files", FILE_S, Process.in_file), ("3 DNS", DNS_S, Process.in_dns):
            views = {}
            for (observer, machine), seconds in stable_s.items():
                if seconds >= due_s and (machine.serves or machine.is_drained):
                    key = observer.name, machine.service
                    if key not in views:
                        views[key] = read(self._processes[observer.name], machine.service)
                    ports = views[key].get(machine.ip, set())
                    wanted = machine.working_ports if machine.serves else set()
                    if ports > wanted and self._lists_former_owner(observer, machine):
                        self._excuse(promise, "the former owner of its address has not failed yet")
                        continue
                    text = "" if ports == wanted else f"{observer.name} has {ports} of {machine.name}, not {wanted}"
                    self._expect(promise, ports == wanted, text)

    def _lists_former_owner(self, observer: Machine, machine: Machine) -> bool:
        former = (one for one in self._model.departed() if one.ip == machine.ip)
        return any(status_at(self._world.hosts[observer.name], one.name) == "alive" for one in former)

    def _check_last_resort(self) -> None:
        """Check that the only database stays in use without a gap after its daemon has stopped."""
        model, now = self._model, self._world.now
        db = model.machines.get("c")
        if not db or db.stop != "daemon" or db.ended_at < max(db.changed_at + CALM_S, self._lossy_at):
            return
        if db.name in {*model.displaced, *model.forgotten_at} or model.unmet.get(db.name):
            return
        for observer in sorted(db.witnesses.intersection(model.running()), key=lambda one: one.name):
            if not model.has_path(observer, db) or self._world.hosts[db.name].state is SILENT:
                self._parted_at.setdefault((observer, db.ended_at), now)
            if now >= self._parted_at.get((observer, db.ended_at), inf) + SILENT_S:
                self._excuse("3 last resort", "its machine may have seemed silent for five minutes")
                continue
            process = self._processes[observer.name]
            is_used = db.ip in process.in_dns("db"), db.ip in process.in_file("db")
            text = f"{now - db.ended_at:.1f} s after the stop, {observer.name} has c in DNS and its file: {is_used}"
            self._expect("3 last resort", all(is_used), text)

    def _check_removals(self, observer: Machine) -> None:
        """Check that no departed member gets traffic, nor a last resort while enough others can serve."""
        model, process = self._model, self._processes[observer.name]
        served = {one.service for one in model.running() if one.serves}
        unwanted = [one for one in model.running() if not one.working_ports and one.service in served]
        left = [one for one in model.departed() if status_at(self._world.hosts[observer.name], one.name) == "left"]
        unwanted += [one for one in left if one.service in served or self._stop_at(observer.name, one) != "daemon"]
        failed = [one for one in model.departed() if one not in left]
        majority = Counter(one.service for one in failed) - Counter(
            one.service for one in model.running() if one.serves
        )
        unwanted += [one for one in failed if one.service not in majority]
        unwanted += [one for one in model.departed() if one.name not in observer.seen_alive]
        unwanted += self._lost_machines()
        for machine in unwanted:
            # A reused address may be listed for its other owner.
            if all(model.machines[name].ip != machine.ip for name in model.displaced):
                listed = process.in_file(machine.service) | process.in_dns(machine.service)
                self._expect("3 removed", machine.ip not in listed, f"{observer.name} still uses {machine.name}")

    def _lost_machines(self) -> list[Machine]:
        """Return the machines that have been silent for long, unless the others may think that they are cut off."""
        model = self._model
        silent = [one for one in model.departed() if self._world.hosts[one.name].state is SILENT]
        calm_since = max([*model.faults, *(one.started_at for one in model.running())])
        if self._world.now < calm_since + SILENT_S + CALM_S or len(model.departed()) > len(model.running()):
            return []
        self.counts["3 lost machines"] += len(silent)
        return silent

    # 4. Status

    def _check_status(self, observer: Machine) -> None:
        model, host = self._model, self._world.hosts[observer.name]
        running = model.running()
        # Where promise 1 allows several statuses, the one that the observer lists counts.
        listed = {one: status_at(host, one.name) for one in model.departed() if status_at(host, one.name)}
        reasons = [f"{one.name} has failed" for one, status in listed.items() if status == "failed"]
        reasons += [f"{one.name} is unhealthy" for one in running if not one.is_healthy and not one.is_drained]
        rebooting = [one for one in listed if self._stop_at(observer.name, one) == "reboot"]
        reasons += [f"{one.name} is not back from its reboot" for one in rebooting]
        outages = []
        for service in SERVICES:
            providers = [one for one in (*running, *listed) if one.service == service]
            if providers and not any(one.serves for one in providers):
                outages.append(f"{service} has no instance")
        if observer.found_at < inf or not (observer.seeds or listed or observer.met):
            reasons += outages
        elif outages and not reasons:
            self._excuse("4 status", "it has not found its cluster")
            return
        check(self._world, observer.name, within_s=10.0)
        causes = {str(trouble.cause) for trouble in self._processes[observer.name].troubles()}
        if outages and len(running) > 1:
            self._expect("4 outage", "outage" in causes, f"{observer.name} does not report that {outages[0]}")
        tolerated = set()
        if any(at > self._world.now - RECENT_S for at in model.faults):
            tolerated |= {"flapping"}
        if any(self._world.now > at + LISTED_S for at in model.faults) and len(listed) < len(model.departed()):
            tolerated |= {"missing"}
        if any(one.service_failures >= 3 for one in running):
            tolerated |= {"recurring"}
        if len(running) == 1 and len(model.machines) > 1 and not reasons:
            tolerated |= {"isolated"}
        if reasons:
            current = causes if "failed" in listed.values() else causes - tolerated  # A failed one may be flapping.
            self._expect("4 status fails", current, f"{observer.name} is well, although {reasons[0]}")
        elif causes and causes <= tolerated:
            self._excuse("4 status", "it reports an earlier fault")
        else:
            self._expect("4 status is well", not causes, f"{observer.name} reports {sorted(causes)}")

    def _check_unlisted_failures(self) -> None:
        """Check that a restart opens no gap in which a member that has found its cluster overlooks a dead peer."""
        model = self._model
        explained = {*model.forgotten_at, *model.displaced, *model.ever_left}
        dead = [one for one in model.departed() if one.name not in explained and not self._may_be_reaped(one)]
        for observer in model.running():
            process = self._processes[observer.name]
            unlisted = [one.name for one in dead if one.name in observer.met and not process.node.member(one.name)]
            if unlisted and process.node.live_addresses():
                troubles = process.troubles()
                for name in unlisted:
                    is_named = any(name in one.members or not one.members for one in troubles)
                    self._expect("4 status after a restart", is_named, f"{observer.name} does not mention {name}")

    # 5. State

    def check_state(self) -> None:
        running = self._model.running()
        unprovided = set(SERVICES) - {one.service for one in running}
        for observer in running:
            serf = self._processes[observer.name].node.serf
            saved = replay(self._world.hosts[observer.name].disk)
            tables = [saved.alive, saved.failed, saved.left, saved.pruned, serf.roster.table, serf.roster.pruned]
            kept = [one for one in self._model.departed() if any(one.name in t for t in (*tables, serf.departures))]
            if kept and len(running) == 1:
                self._excuse("5 state", "it is alone")
            elif self._model.departed():
                surplus = Counter(one.service for one in kept) - Counter(unprovided)
                self._expect("5 state", not surplus, f"{observer.name} still keeps {[one.name for one in kept]}")
