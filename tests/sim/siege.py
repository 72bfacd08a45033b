"""Random forgeries into a simulated cluster, which must be as before 75 virtual seconds later.

`python -m tests.sim.siege --trials 1000 --seed 7` prints each way in which a cluster was harmed, with the shortest
forgeries that do it, as a command line that does it again. Exit status 1 if there is any.

A trial sends 1 to 8 messages that are well formed and lie: by datagram and stream, to one node or more, from a
stranger's address or a member's. Members that the attacker invents are no harm: the protocol knows no identities.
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
from tests.sim.forgeries import Attacker, Forgery, draw, read
from tests.sim.poison import Siege
from tests.sim.recorders import ask_and_wait

NODES = 4
NAMES = [f"n{number}" for number in range(NODES)]
TAGS = {"role": "web"}
HEALING_S = 75.0  # virtual: two rounds of push/pull, a suspicion and a reconnect
JOINING_S = 6.0  # until the second push/pull of a join is over
NEWCOMER = "new"
FORGERIES_MAX = 8
COLLECT_EVERY = 50  # trials: worlds are frozen (see `acquaint`), so nothing else frees them
PROGRESS_EVERY = 1000  # trials


@dataclass(frozen=True, slots=True)
class Trial:
    seed: int  # of the simulated world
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
    seed, *lines = text.split(";")
    return Trial(int(seed), tuple(map(read, lines)))


def draw_trial(seed: int, number: int) -> Trial:
    rng = Random(f"{seed}/{number}")
    victim = rng.choice(NAMES)
    return Trial(rng.randrange(1000), tuple(draw(rng, NAMES, victim) for _ in range(rng.randint(1, FORGERIES_MAX))))


def harm(trial: Trial) -> list[str]:
    """What is wrong after this trial, in few and always the same words. Nothing: the cluster has healed."""
    siege = Siege(nodes=NODES, seed=trial.seed, tags=TAGS)
    attacker = Attacker(siege.world)
    try:
        for forgery in trial.forgeries:
            attacker.send(forgery)
            siege.world.run_for(forgery.pause_s)
        siege.world.run_for(HEALING_S)
        return sorted({*_wrong_members(siege)}) or sorted({*_unheard(siege)})
    except Exception as error:  # whatever it is: that is what we look for
        return [f"{type(error).__name__} in {_place(error)}"]


def _place(error: Exception) -> str:
    code = traceback.extract_tb(error.__traceback__)[-1]
    return f"{Path(code.filename).name} {code.name}"


def _wrong_members(siege: Siege) -> Iterator[str]:
    if len(siege.world.running()) < NODES:
        yield "a node gave up its name"
    for host in siege.world.running():
        for about in siege.world.hosts.values():
            member = host.core.member(about.name)
            if member is None:
                yield "a member is unknown"
            elif member.status != "alive":
                yield f"a member is {member.status}"
            elif (unpack_ip(member.addr), member.port) != about.address:
                yield "a member has a forged address"
            elif decode_tags(member.meta) != TAGS:
                yield "a member has forged tags"


def _unheard(siege: Siege) -> Iterator[str]:
    """Somebody new joins; then an event and a query of every node reach every node."""
    world = siege.world
    world.add(NEWCOMER)
    id = world.join(NEWCOMER, "n0")
    world.run_for(JOINING_S)
    if world.hosts[NEWCOMER].replies[id].error:
        yield "nobody can join"
        return
    for name in world.hosts:
        siege.ears.send(name, f"still-{name}")
        asked, _ = ask_and_wait(world, name, early=True)
        world.run_for(1.0)
        if missed := world.hosts.keys() - asked.answers.keys():
            yield f"a query does not reach {_whom(missed)}"
        if missed := {other for other in world.hosts if siege.ears.count(other)[f"still-{name}"] != 1}:
            yield f"an event does not reach {_whom(missed)}"


def _whom(missed: set[str]) -> str:
    return "a newcomer" if missed == {NEWCOMER} else "a member"


# making it short


def shortened(trial: Trial, symptom: str) -> Trial:
    """One forgery if it does the same alone, else some of which none can be left out."""
    alone = (replace(trial, forgeries=(forgery,)) for forgery in trial.forgeries)
    less = next((one for one in alone if symptom in harm(one)), None)
    while less is None and len(trial.forgeries) > 2:
        shorter = next((one for one in _without_one(trial) if symptom in harm(one)), None)
        if shorter is None:
            break
        trial = shorter
    return less or trial


def _without_one(trial: Trial) -> Iterator[Trial]:
    for at in range(len(trial.forgeries)):
        yield replace(trial, forgeries=trial.forgeries[:at] + trial.forgeries[at + 1 :])


# many of them


@dataclass(frozen=True, slots=True)
class Failure:
    symptom: str
    trial: Trial  # shortened

    @property
    def kind(self) -> str:
        return f"{self.symptom}  <=  {self.trial.kinds}"


def attempt(seed: int, number: int) -> Failure | None:
    """One trial, shortened if it did harm."""
    if number % COLLECT_EVERY == 0:
        gc.unfreeze()
        gc.collect()
    trial = draw_trial(seed, number)
    symptoms = harm(trial)
    return Failure(symptoms[0], shortened(trial, symptoms[0])) if symptoms else None


def besiege(seed: int, trials: int, jobs: int) -> Counter[str]:
    """Failures by kind. The first of each kind is printed."""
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
    parser = argparse.ArgumentParser(prog="python -m tests.sim.siege", description="Random forgeries into a cluster.")
    parser.add_argument("--trials", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(3), "big"), help="default: a new one")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes; default: one for each core")
    parser.add_argument("--replay", metavar="TRIAL", help="one trial, as a failure prints it")
    return parser


if __name__ == "__main__":
    sys.exit(main())
