"""Carries out the steps of a history in a simulated world, and records them in the model.

A step that is impossible, such as killing a stopped machine, does nothing. Any part of a history is thus a history too.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import count, pairwise
from math import inf
from random import Random

from gossipd.core.addresses import pack_ip
from gossipd.core.commands import ForgetMany, SendEvent, SetTags, StartQuery
from gossipd.core.events import MemberEvent, UserEvent
from gossipd.errors import CommandError
from tests.sim.histories.handler import Handler
from tests.sim.histories.model import EPOCH, REBOOT_TIMEOUT_S, SERVICES, Forgetting, Machine, Message, Model
from tests.sim.histories.process import Process
from tests.sim.histories.promises import CALM_S, LISTED_S, SAVE_S, SPREAD_S, Promises, service_tag
from tests.sim.host import BOOTED_AT, WALL_OFFSET
from tests.sim.world import PORT, RUNNING, World

RESTART_S = 0.4
SLOW_SCRIPT_S = 20.0
BOOT_S = 0.002  # The time from a boot to the daemon's start. It exceeds the precision of the snapshot.
CLOCK_ERROR_MAX_S = 1_000_000
LOOKUP_S = 30.0  # The interval at which the daemon resolves its seeds.


class Fleet:
    """Each public method other than `apply` is a step."""

    _handler_tags: tuple[tuple[str, str], ...] = ()

    def __init__(self, world: World) -> None:
        self._world = world
        self._model = Model()
        self._processes: dict[str, Process] = {}
        self._handlers: dict[str, Handler] = {}
        self._numbers = count(1)
        self._next_tick = SAVE_S
        self._next_lookup = 0.0
        self._delays_tags = False
        self._seeds = "all"
        self._rng = Random(f"{world.seed}/fleet")
        self._peer_tags_versions: dict[Process, int] = {}
        self.promises = Promises(world, self._model, self._processes)
        world.listeners.append(self._on_event)

    def apply(self, step: str) -> None:
        kind, *words = step.split()
        getattr(self, kind)(*words)
        for machine in self._model.running():
            if self._world.now < machine.changed_at + SPREAD_S:
                self.promises.review_change(machine)
        self.promises.update_links()

    # Starts

    def seeds(self, which: str) -> None:
        """Give further machines "all" others as seeds, a "few" at random, or a few that are "temporary"."""
        self._seeds = which

    def new(self, *names: str) -> None:
        """Install machines at new addresses. They may be seeds of each other, and start at almost the same time."""
        machines = self._model.machines
        names = [name for name in names if name not in machines or self._down(name)]
        for name in names:
            self._install(name, self._new_ip(), [seed for seed in dict.fromkeys([*machines, *names]) if seed != name])
        self._resolve_seeds()

    def reinstall(self, name: str) -> None:
        """Start a machine with its name and address, but without its state."""
        for machine in self._down(name):
            self._install(name, machine.ip, machine.seeds)
            self._resolve_seeds(name)

    def replace(self, old: str, new: str) -> None:
        """Install a machine with another name at the address of a departed one."""
        if self._down(old) and new not in self._model.machines:
            self._model.displaced.add(old)
            self._world.readdress(old, self._new_ip())
            self._install(new, self._model.machines[old].ip, [name for name in self._model.machines if name != old])
            self._resolve_seeds(new)

    def start(self, *names: str, lag_s: float = 0.0) -> None:
        for machine in self._down(*names):
            self._await_exit(machine.name)
            if machine.status == "left":
                self._processes[machine.name].save()  # The daemon saves once more when it exits.
            if machine.has_unsaved_state:
                self._lose_unsaved_state(machine)
            if machine.disk_fault == "read-only":
                machine.disk_fault = ""
            elif machine.disk_fault:
                machine.unrecorded_until = self._world.now + SPREAD_S
            if machine.has_retired:
                former = machine
                self._model.unmet.setdefault(former.name, []).append(former.witnesses)
                machine = Machine(former.name, former.ip, self._world.now, former.seeds, former.tags)
            settings = self._world.hosts[machine.name].settings
            if lag_s:
                if settings.get(BOOTED_AT, inf) <= machine.created_at:
                    machine.created_lag_s = machine.clock_lag_s
                settings[BOOTED_AT] = self._world.now - BOOT_S
                settings[WALL_OFFSET] -= lag_s
            machine.clock_lag_s += lag_s
            machine.clock_error_s += lag_s
            for message in self._model.messages.values():
                if message.sender is machine and (message.runs.keys() <= {machine} or message.is_still_saved):
                    message.clock_lag_s += lag_s
            self.promises.review_start(machine)
            self._boot(machine, self._processes[machine.name].files)
            self._resolve_seeds(machine.name)

    def restore(self, name: str) -> None:
        """Continue a suspended machine. Only its wall clock shows how much time has passed."""
        for machine in self._down(name):
            if not machine.is_suspended:
                self.start(name)
                continue
            self._model.delays.append((machine.ended_at, self._world.now - machine.ended_at))
            self._model.faults.append(self._world.now)
            machine.suspended_s += self._world.now - machine.ended_at
            self._mark_running(machine)
            self._world.restore(name)
            self.clock(name)
            self._resolve_seeds(name)

    def move_in(self, name: str) -> None:
        """Start a machine whose snapshot is from another cluster, if there is a cluster for it to join."""
        model = self._model
        if name in model.machines or not self.promises.is_established():
            return
        other = World(self._world.seed, coordinates=False)
        peers = f"{name}-live", f"{name}-failed", f"{name}-left"
        fleet = Fleet(other)
        fleet._numbers = count(200)
        for step in f"new {name} {' '.join(peers)}; wait 3; kill {peers[1]}; stop {peers[2]}; wait 9".split(";"):
            fleet.apply(step)
        fleet._processes[name].node.serf.snapshot.record_key("0123")  # The simulated clusters themselves have none.
        fleet._processes[name].save()
        offset_s = other.hosts[name].settings[WALL_OFFSET] + other.now - self._world.now
        self._world.add(name, start=False, wall_offset_s=offset_s)
        self._world.readdress(name, ip := self._new_ip())
        self._world.hosts[name].disk = other.hosts[name].disk
        machine = Machine(name, ip, self._world.now, [one.name for one in model.running()], former_peers=peers)
        self._boot(machine, {service: ("", {}) for service in SERVICES})
        self._resolve_seeds(name)

    def start_behind(self, name: str) -> None:
        """Boot with the time of the last shutdown, as a machine without a hardware clock does."""
        for machine in self._down(name):
            self.start(name, lag_s=self._world.now - machine.ended_at)

    def _lose_unsaved_state(self, machine: Machine) -> None:
        """Expect no memory of a machine that starts with an outdated snapshot."""
        model = self._model
        machine.has_retired = False
        machine.unrecorded_until = self._world.now + SPREAD_S
        machine.met, machine.joined_at = {}, inf
        machine.seen_alive = dict.fromkeys(machine.seen_alive, machine.created_at)
        model.unmet.setdefault(machine.name, []).append(machine.witnesses)
        for witnessed in (*model.machines.values(), *model.forgotten.values()):
            witnessed.witnesses.discard(machine)

    def restart(self, name: str) -> None:
        """Send SIGTERM, and start the daemon again."""
        for machine in self._up(name):
            self._world.apply_effects(self._world.hosts[name], self._processes[name].node.stop())
            self._processes[name].save()
            self._end(machine, "failed", is_saved=True)
            self._world.crash(name)
            self.wait(RESTART_S)
            self.start(name)

    def _install(self, name: str, ip: str, seeds: list[str]) -> None:
        world = self._world
        if name in world.hosts:
            self._await_exit(name)
            self._model.unmet.setdefault(name, []).append(self._model.machines[name].witnesses)
        else:
            world.add(name, start=False, wall_offset_s=EPOCH + self._rng.uniform(-1, 1) * CLOCK_ERROR_MAX_S)
        world.readdress(name, ip)
        world.hosts[name].disk = b""
        world.hosts[name].settings[BOOTED_AT] = world.now - BOOT_S
        if self._seeds != "all":
            seeds = self._rng.sample(seeds, min(len(seeds), self._rng.randint(1, 2)))
        self._boot(Machine(name, ip, world.now, seeds), {service: ("", {}) for service in SERVICES})

    def _boot(self, machine: Machine, files: dict) -> None:
        world, name = self._world, machine.name
        machine.found_at = inf
        self._mark_running(machine)
        self._processes.pop(name, None)
        managed = service_tag(machine) | dict(self._handler_tags)
        world.restart(name, snapshot=world.hosts[name].disk, tags=dict(machine.tags), managed_tags=managed)
        self._processes[name] = Process(world, world.hosts[name], machine, files)
        self._processes[name].node.serf.snapshot.record_key("")
        self._handlers[name] = Handler(world, machine, self._processes[name], partial(self._on_run, machine))
        world.hosts[name].core.serf.roster.member_listeners.append(partial(self._note_if_alive, machine))

    def _mark_running(self, machine: Machine) -> None:
        machine.status, machine.witnesses, machine.stop, machine.is_suspended = "alive", set(), "", False
        machine.started_at = self._world.now
        self._model.machines[machine.name] = machine
        self._model.forgotten.pop(machine.name, None)

    def _note_if_alive(self, observer: Machine, name: str) -> None:
        member = self._processes[observer.name].node.member(name)
        if member and member.is_up and name != observer.name:
            observer.seen_alive[name] = self._world.now

    def _await_exit(self, name: str) -> None:
        for _ in range(30):
            if self._world.hosts[name].state is not RUNNING:
                return
            self.wait(SAVE_S)
        raise AssertionError(f"the leave of {name} does not end")

    def _resolve_seeds(self, *names: str) -> None:
        world = self._world
        for machine in self._up(*(names or self._model.machines)):
            process = self._processes[machine.name]
            if self._seeds == "temporary" and all(seed in machine.met for seed in machine.seeds):
                machine.seeds.clear()
            for seed in dict.fromkeys([*machine.seeds, *process.sources]):
                source = process.sources[seed]
                addresses = [world.hosts[seed].address] if seed in world.hosts and seed in machine.seeds else []
                offer = partial(process.node.rejoiner.offer, source, addresses, delay_s=0.02 * world.rng.random())
                world.run_in_core(world.hosts[machine.name], offer)

    def _connect_groups(self) -> None:
        """Add seeds, as an administrator would, where machines have no way to find each other."""
        self._seeds = self._seeds.replace("temporary", "few")
        for one, other in pairwise(self._model.groups(met_since=self._world.now - LISTED_S)):
            other[0].seeds.append(one[0].name)
            self._resolve_seeds(other[0].name)

    # Departures

    def stop(self, *names: str, returns: bool = True, kind: str = "") -> None:
        """Send SIGINT. Without a `kind`, the daemon does not know why, as in a container."""
        for machine in self._up(*names):
            machine.witnesses = self.promises.audience(machine, must_stay=False)
            machine.has_retired = not returns
            self._model.ever_left.add(machine.name)
            self._end(machine, "left", is_saved=True)
            machine.stop = "" if kind == "daemon" and machine.is_drained else kind
            self._world.leave(machine.name, returns, kind=kind, reboot_timeout_s=REBOOT_TIMEOUT_S)

    def stop_daemon(self, *names: str) -> None:
        self.stop(*names, kind="daemon")

    def reboot(self, *names: str) -> None:
        """Begin a reboot, which hangs until `start`."""
        self.stop(*names, kind="reboot")

    def poweroff(self, *names: str) -> None:
        self.stop(*names, kind="poweroff")

    def leave(self, name: str) -> None:
        self._model.retired_at |= {machine.name: self._world.now for machine in self._up(name)}
        self.stop(name, returns=False)

    def kill(self, *names: str) -> None:
        for machine in self._up(*names):
            self._end(machine, "failed", is_saved=False)
            self._world.crash(machine.name)

    def cut(self, *names: str) -> None:
        """Cut the power. As with `kill`, the changes since the last synced write of the snapshot are lost."""
        for machine in self._up(*names):
            self._end(machine, "failed", is_saved=False)
            self._world.silence(machine.name)

    def suspend(self, *names: str) -> None:
        """Save virtual machines. `restore` continues one, and `start` discards its memory."""
        for machine in self._up(*names):
            self._end(machine, "failed", is_saved=False)
            machine.is_suspended = True
            self._world.suspend(machine.name)

    def _end(self, machine: Machine, status: str, is_saved: bool) -> None:
        now = self._world.now
        machine.status = status
        machine.ended_at = now
        self._model.faults.append(now)
        for message in self._model.messages.values():
            wait_just_ended = max(message.sent_at, now - SAVE_S) <= machine.found_at <= now
            if message.sender is machine and wait_just_ended and not is_saved:
                message.is_still_saved = message.name.startswith("event")
            # Only an event that still waits for its sender to find the cluster outlives the process.
            if (
                machine.found_at < inf
                or not machine.seeds
                or self._world.hosts[machine.name].exchanges
                or machine.disk_fault
            ):
                message.holders.discard(machine)
        for forgetting in self._model.forgotten.values():
            if not is_saved and now <= forgetting.at + 2 * SAVE_S:
                forgetting.witnesses.discard(machine)
        self.promises.update_links()

    def forget(self, name: str, target: str) -> None:
        model, world = self._model, self._world
        if not self._up(name) or target not in model.machines or model.machines[target].status == "alive":
            return
        knowing = {one for one in model.running() if self._processes[one.name].node.member(target)}
        model.forgotten_at[target] = world.now
        id = world.command(name, ForgetMany([target]))
        for _ in range(60):
            self.wait(SAVE_S)
            if reply := world.hosts[name].replies.get(id):
                break
        model.forgotten_at[target] = world.now
        witnesses = {one for one in knowing if one.name in reply.result.confirmed and not reply.result.alive}
        model.unmet.setdefault(target, []).append(witnesses)
        if witnesses:
            model.forgotten[target] = Forgetting(world.now, witnesses)

    # Changes of a machine

    def move(self, name: str) -> None:
        """Give a machine a new address, whether it runs or not."""
        for machine in self._up(name) + self._down(name):
            if not machine.is_up:
                self._await_exit(name)
                machine.changed_at, machine.is_suspended = self._world.now, False
            machine.ip, machine.moved_at = self._new_ip(), self._world.now
            self._model.ever_left.add(name)
            self._world.readdress(name, machine.ip)
            if machine.is_up:
                machine.witnesses = set()
                self._model.faults.append(self._world.now)
                effects = self._processes[name].node.move(pack_ip(machine.ip), PORT, self._processes[name].clock())
                self._world.run_in_core(self._world.hosts[name], lambda now, out, effects=effects: out.extend(effects))

    def tag(self, name: str) -> None:
        for machine in self._up(name):
            self._set_tag(machine, "version", str(next(self._numbers)))

    def drain(self, name: str) -> None:
        """Drain a machine, or undo that."""
        for machine in self._up(name):
            self._set_tag(machine, "drain", "no" if machine.is_drained else "yes")
            if machine.is_drained:
                self._processes[name].begin_drain()
            else:
                self._announce_health(machine)

    def _set_tag(self, machine: Machine, key: str, value: str) -> None:
        machine.tags[key] = value
        machine.changed_at = self._world.now
        self._world.command(machine.name, SetTags({key: value}))

    def service(self, name: str) -> None:
        """Let a machine's service fail, or recover."""
        for machine in self._up(name):
            machine.service_failures += machine.is_healthy
            machine.is_healthy = not machine.is_healthy
            machine.changed_at = self._world.now
            self._announce_health(machine)

    def second(self, name: str, kind: str = "") -> None:
        """Reload a machine with a second instance that is "steady" or fails "together" with the first, or without."""
        for machine in self._up(name):
            machine.second = kind
            machine.changed_at = self._world.now
            reload = self._processes[name].node.serf.local_node.replace_managed_tags
            managed = service_tag(machine) | dict(self._handler_tags)
            self._world.run_in_core(self._world.hosts[name], partial(reload, managed))
            self._announce_health(machine)

    def _announce_health(self, machine: Machine) -> None:
        announce = self._processes[machine.name].node.serf.local_node.set_service_states
        self._world.run_in_core(self._world.hosts[machine.name], partial(announce, service_tag(machine)))

    def disk(self, name: str, fault: str = "") -> None:
        """Make a disk "full", or "read-only" until the next start, or repair it."""
        for machine in self._up(name) + self._down(name):
            machine.disk_fault = fault
            if fault:
                machine.unrecorded_until = max(machine.unrecorded_until, machine.started_at + SPREAD_S)

    def clock(self, name: str, seconds: str | float = 0) -> None:
        """Correct a machine's wall clock if it has fallen behind, and otherwise step it."""
        for machine in self._up(name):
            host, process = self._world.hosts[name], self._processes[name]
            host.settings[WALL_OFFSET] += machine.clock_lag_s or float(seconds)
            if not machine.clock_lag_s and host.settings.get(BOOTED_AT, -inf) > machine.created_at:
                machine.created_lag_s += max(0.0, float(seconds))  # Its clock was this far behind before the reboot.
            machine.clock_lag_s = 0.0
            machine.clock_error_s += abs(float(seconds))
            offset_s = host.settings[WALL_OFFSET] + host.lag_s
            self._world.run_in_core(host, partial(process.node.serf.events.note_wall_offset, offset_s))
            process.save()

    def slow(self, name: str) -> None:
        """Make a machine's handler so slow that events wait for it."""
        for machine in self._up(name):
            machine.script_s = SLOW_SCRIPT_S

    # Events and queries

    def event(self, name: str) -> None:
        self._send(name, SendEvent(f"event-{next(self._numbers)}"))

    def query(self, name: str) -> None:
        self._send(name, StartQuery(f"query-{next(self._numbers)}"))

    def _send(self, name: str, command: SendEvent | StartQuery) -> None:
        for machine in self._up(name):
            message = self._model.messages[command.name] = Message(command.name, self._world.now, machine)
            with suppress(CommandError):
                self._world.command(name, command)
                if self._processes[name].node.has_unsent_events:
                    self._processes[name].save()
                self._handlers[name].advance()
                message.due = self.promises.audience(machine, must_stay=True)

    def _on_event(self, host, event) -> None:
        process = self._processes.get(host.name)
        machine = self._model.machines[host.name]
        if process is None:
            return
        for listener in process.listeners:
            listener(event)
        if isinstance(event, MemberEvent):
            self.promises.check_member_event(machine, [member.name for member in event.members])
            if machine.found_at == inf and process.node.live_addresses():
                machine.found_at = self._world.now
                self.promises.review_first_contact(machine)
                if machine.status != "alive":
                    for message in self._model.messages.values():
                        message.holders.discard(machine)
            return
        if isinstance(event, UserEvent):
            self._handlers[host.name].add(event)
            if machine.status == "alive":
                self._model.messages[event.name].holders.add(machine)
        else:
            process.save()  # The daemon does that before it starts a handler.
            self._on_run(machine, event)

    def _on_run(self, machine: Machine, event) -> None:
        message = self._model.messages[event.name]
        self.promises.check_run(message, machine)
        message.runs[machine] = self._world.now
        if machine.disk_fault:
            message.unrecorded[machine] = self.promises.audience(machine, must_stay=False)

    # The network and time

    def split(self, *names: str) -> None:
        self._model.cut_off = names
        self._model.faults.append(self._world.now)
        self._world.split(list(names))

    def loss(self, share: str) -> None:
        self._model.is_lossy = True
        self._world.network.quality.loss = float(share)

    def heal(self) -> None:
        if self._model.is_lossy or self._model.cut_off:
            self._model.faults.append(self._world.now)
        self._model.cut_off, self._model.is_lossy = (), False
        self._world.network.quality.loss = 0.0
        self._world.heal()

    def pause(self, name: str, seconds: str | float) -> None:
        """Freeze a process for this long, while the history goes on."""
        for machine in self._up(name):
            machine.is_paused = True
            self._model.delays.append((self._world.now, float(seconds)))
            self._world.pause(name)
            self._world.at(self._world.now + float(seconds), self._resume, machine)

    def _resume(self, machine: Machine) -> None:
        machine.is_paused = False
        self._model.faults.append(self._world.now)
        self._world.resume(machine.name)

    def wait(self, seconds: str | float) -> None:
        world = self._world
        end = world.now + float(seconds)
        while self._next_tick <= end:
            world.run_until(max(world.now, self._next_tick))
            self._next_tick = world.now + SAVE_S
            for machine in self._model.running():
                self._save_if_due(self._processes[machine.name])
                self._handlers[machine.name].advance()
                self._tick(machine)
            if world.now >= self._next_lookup:
                self._next_lookup = world.now + LOOKUP_S
                self._resolve_seeds()
            self.promises.check_continuously()
        world.run_until(end)

    def _tick(self, machine: Machine) -> None:
        self._processes[machine.name].render()

    def delay_tags(self) -> None:
        """From now on, save the tags of peers as a large cluster does: with other changes, or after half a minute."""
        self._delays_tags = True

    def _save_if_due(self, process: Process) -> None:
        version = process.node.serf.snapshot.peer_tags_version
        if not self._delays_tags and version != self._peer_tags_versions.get(process, 0):
            self._peer_tags_versions[process] = version
            process.save()
        process.save_if_due()

    def skip(self, hours: str | float) -> None:
        """Let hours pass. All processes are frozen meanwhile, because simulating their probes would take too long."""
        self._end_pauses()
        self.wait(SPREAD_S)
        for machine in self._model.running():
            self.pause(machine.name, 3600 * float(hours))
        self.promises.update_links()
        self._world.run_for(3600 * float(hours))

    def calm(self) -> None:
        """End all faults, wait, and check the members, the events, the services and the status."""
        self.heal()
        self._end_pauses()
        self._connect_groups()
        for machine in self._model.running():
            machine.disk_fault, machine.script_s = "", 0.0
            self.clock(machine.name)
        self.wait(CALM_S)
        self.promises.check_after_calm()

    def week(self, restarting: str = "") -> None:
        """Let all timeouts pass, with or without frequent restarts, and check what remains of departed machines."""
        self.heal()
        for _ in range(6):
            self.skip(20)
            self.wait(SPREAD_S)
            if restarting:
                for machine in self._model.running():
                    self.restart(machine.name)
            self.wait(20 if len(self._model.running()) > 1 else 70)
        self.wait(60)
        self.promises.check_state()

    def _end_pauses(self) -> None:
        self.wait(max([0, *(start + length + 0.001 - self._world.now for start, length in self._model.delays)]))

    def _up(self, *names: str) -> list[Machine]:
        return [machine for machine in self._model.running() if machine.name in names]

    def _down(self, *names: str) -> list[Machine]:
        return [one for one in self._model.departed() if one.name in names and one.name not in self._model.displaced]

    def _new_ip(self) -> str:
        return f"10.1.0.{next(self._numbers)}"
