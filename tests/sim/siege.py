"""Sends random forgeries to simulated clusters, and checks that each cluster has recovered 75 virtual seconds later.

`python -m tests.sim.siege --trials 1000 --seed 7` prints each kind of lasting harm, with a command line that reproduces
it using as few forgeries as possible. The exit status is 1 if there was any.

A trial sends 1 to 8 well-formed but false messages, by packet or stream, to one or more nodes, from a member's address
or an outside one. Invented members do not count as harm, because the protocol does not authenticate identities.
"""

from __future__ import annotations

import argparse
import gc
import os
import shlex
import sys
import traceback
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from multiprocessing import Pool
from pathlib import Path
from random import Random

from gossipd.core.addresses import unpack_ip
from gossipd.core.serf.tags import decode_tags
from tests.sim.forgeries import Attacker, Forgery, draw, parse_forgery
from tests.sim.poison import Siege
from tests.sim.recorders import ask_and_wait

NODES = 4
NAMES = [f"n{number}" for number in range(NODES)]
TAGS = {"role": "web"}
HEALING_S = 75.0  # The virtual time for two rounds of push/pull, a suspicion and a reconnect.
JOINING_S = 6.0  # The virtual time until the second push/pull of a join has finished.
NEWCOMER = "new"
FORGERIES_MAX = 8
COLLECT_EVERY = 50  # Trials between garbage collections. `acquaint` freezes each world, so nothing else frees it.
PROGRESS_EVERY = 1000  # Trials between progress lines.


@dataclass(frozen=True, slots=True)
class Trial:
    """A sequence of forgeries, and the seed of the world to which they are sent."""

    seed: int
    forgeries: tuple[Forgery, ...]

    def __str__(self) -> str:
        return "; ".join((str(self.seed), *map(str, self.forgeries)))

    @property
    def command_line(self) -> str:
        return f"python -m tests.sim.siege --replay {shlex.quote(str(self))}"

    @property
    def kinds(self) -> str:
        return " + ".join(sorted({forgery.kind for forgery in self.forgeries}))


def read_trial(text: str) -> Trial:
    """Parse a trial from its text form."""
    seed, *lines = text.split(";")
    return Trial(int(seed), tuple(map(parse_forgery, lines)))


def draw_trial(seed: int, number: int) -> Trial:
    """Draw the trial with this number in the series of `seed`."""
    rng = Random(f"{seed}/{number}")
    victim = rng.choice(NAMES)
    return Trial(rng.randrange(1000), tuple(draw(rng, NAMES, victim) for _ in range(rng.randint(1, FORGERIES_MAX))))


def harm(trial: Trial) -> list[str]:
    """Run a trial, and return the symptoms of lasting harm, or [] if the cluster has recovered.

    The symptoms are fixed phrases without names, so that equal failures can be grouped.
    """
    siege = Siege(nodes=NODES, seed=trial.seed, tags=TAGS)
    attacker = Attacker(siege.world)
    try:
        for forgery in trial.forgeries:
            attacker.send(forgery)
            siege.world.run_for(forgery.pause_s)
        siege.world.run_for(HEALING_S)
        return sorted({*_membership_symptoms(siege)}) or sorted({*_delivery_symptoms(siege)})
    except Exception as error:  # Any exception is a finding.
        return [f"{type(error).__name__} in {_place(error)}"]


def _place(error: Exception) -> str:
    """Return the file and the function that raised `error`."""
    code = traceback.extract_tb(error.__traceback__)[-1]
    return f"{Path(code.filename).name} {code.name}"


def _membership_symptoms(siege: Siege) -> Iterator[str]:
    """Yield a symptom for each node that has stopped or has a wrong record of a real member."""
    if len(siege.world.running()) < NODES:
        yield "a node gave up its name"
    for host in siege.world.running():
        for subject in siege.world.hosts.values():
            member = host.core.member(subject.name)
            if member is None:
                yield "a member is unknown"
            elif member.status != "alive":
                yield f"a member is {member.status}"
            elif (unpack_ip(member.addr), member.port) != subject.address:
                yield "a member has a forged address"
            elif decode_tags(member.meta) != TAGS:
                yield "a member has forged tags"


def _delivery_symptoms(siege: Siege) -> Iterator[str]:
    """Join a new node, send an event and a query from every node, and yield a symptom for each that fails."""
    world = siege.world
    world.add(NEWCOMER)
    id = world.join(NEWCOMER, "n0")
    world.run_for(JOINING_S)
    if world.hosts[NEWCOMER].replies[id].error:
        yield "nobody can join"
        return
    for name in world.hosts:
        siege.recorder.send(name, f"still-{name}")
        asked, _ = ask_and_wait(world, name, early=True)
        world.run_for(1.0)
        if missed := world.hosts.keys() - asked.answers.keys():
            yield f"a query does not reach {_describe_hosts(missed)}"
        if missed := {other for other in world.hosts if siege.recorder.count(other)[f"still-{name}"] != 1}:
            yield f"an event does not reach {_describe_hosts(missed)}"


def _describe_hosts(missed: set[str]) -> str:
    """Describe the hosts that missed a message, without their names."""
    return "a newcomer" if missed == {NEWCOMER} else "a member"


# Minimizing a trial


def shortened(trial: Trial, symptom: str) -> Trial:
    """Return a trial with the same symptom: a single forgery if one suffices, else a set from which none can go."""
    for forgery in trial.forgeries:
        single = replace(trial, forgeries=(forgery,))
        if symptom in harm(single):
            return single
    while len(trial.forgeries) > 2:
        shorter = next((candidate for candidate in _without_one(trial) if symptom in harm(candidate)), None)
        if shorter is None:
            break
        trial = shorter
    return trial


def _without_one(trial: Trial) -> Iterator[Trial]:
    """Yield each trial that results from omitting one forgery."""
    for at in range(len(trial.forgeries)):
        yield replace(trial, forgeries=trial.forgeries[:at] + trial.forgeries[at + 1 :])


# Running many trials


@dataclass(frozen=True, slots=True)
class Failure:
    """A symptom of harm, and the minimized trial that causes it."""

    symptom: str
    trial: Trial

    @property
    def kind(self) -> str:
        return f"{self.symptom}  <=  {self.trial.kinds}"


def attempt(seed: int, number: int) -> Failure | None:
    """Draw and run one trial. Return its minimized failure, or None if it did no harm."""
    if number % COLLECT_EVERY == 0:
        gc.unfreeze()
        gc.collect()
    trial = draw_trial(seed, number)
    symptoms = harm(trial)
    return Failure(symptoms[0], shortened(trial, symptoms[0])) if symptoms else None


def besiege(seed: int, trials: int, jobs: int) -> Counter[str]:
    """Run trials in `jobs` processes, print the first failure of each kind, and return the count of each kind."""
    failures: Counter[str] = Counter()
    with Pool(jobs) as pool:
        for number, failure in enumerate(pool.imap(partial(attempt, seed), range(trials), chunksize=4), 1):
            if failure is not None:
                failures[failure.kind] += 1
                if failures[failure.kind] == 1:
                    print(f"{failure.symptom}:\n  {failure.trial.command_line}", flush=True)
            if number % PROGRESS_EVERY == 0:
                print(f"-- {number} trials, {failures.total()} did harm", flush=True)
    return failures


def main() -> int:
    options = _parser().parse_args()
    if options.replay:
        symptoms = harm(read_trial(options.replay))
        print("\n".join(symptoms) or "the cluster has healed")
        return 1 if symptoms else 0
    print(f"seed {options.seed}, {options.trials} trials", flush=True)
    failures = besiege(options.seed, options.trials, options.jobs)
    for kind, times in failures.most_common():
        print(f"{times:6}  {kind}")
    print(f"{options.trials} trials, {failures.total()} did harm")
    return 1 if failures else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.siege", description="Send forgeries to a cluster.")
    parser.add_argument("--trials", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(3), "big"), help="default: a new one")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes; default: one for each core")
    parser.add_argument("--replay", metavar="TRIAL", help="run one trial, given in the form that a failure prints")
    return parser


if __name__ == "__main__":
    sys.exit(main())
