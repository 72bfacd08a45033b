"""Draws random histories. A history is a list of steps such as "kill b", which are the methods of `Fleet`."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from string import ascii_lowercase

SIZES = (1, 2, 2, 3, 3, 3, 3, 3, 4, 4, 4, 5, 6, 8, 12)  # Most faults need only a few members.
STEPS_MAX = 24
WAITS_S = (0, 0.01, 0.3, 1, 3, 5, 5, 5, 8, 12, 15, 35, 70)
SKIPS_H = (1, 20, 25, 100)  # These lie on both sides of the timeouts for departed members.
CLOCK_STEPS_S = (-7200, -60, 60, 7200)
ENDINGS = ("stop", "kill", "cut", "leave")
STOPS = ("stop", "stop_daemon", "reboot", "poweroff")

# The weights of the steps for a machine that runs, for one that does not, and for the whole fleet.
WHILE_UP = {
    "stop": 8, "kill": 4, "cut": 2, "leave": 1, "restart": 5, "pause": 1, "move": 1, "forget": 3,
    "event": 7, "query": 1, "tag": 1, "service": 1, "drain": 1, "disk": 2, "slow": 2, "clock": 1,
}  # fmt: skip
WHILE_DOWN = {"start": 10, "start_behind": 2, "reinstall": 2, "new": 1, "replace": 1, "move": 1}
FLEET = {"new": 4, "split": 3, "heal": 3, "loss": 1, "skip": 1, "calm": 1, "blackout": 1}


def draw_history(seed: int) -> list[str]:
    """Return the history for a seed. Each history omits some kinds of steps, so that the others meet more often."""
    rng = Random(f"{seed}/history")
    omitted = [kind for kind in {**WHILE_UP, **WHILE_DOWN, **FLEET} if rng.random() < 0.3]

    def pick(weights: dict[str, int]) -> str:
        return rng.choices(list(weights), [w / 100 if kind in omitted else w for kind, w in weights.items()])[0]

    size = rng.choice(SIZES)
    up = list(ascii_lowercase[: rng.choice((size, rng.randint(1, size)))])
    unused = list(ascii_lowercase[len(up) : max(SIZES)])
    down: list[str] = []
    steps = [f"new {' '.join(up)}", f"wait {rng.choice((0, 5, 5, 5))}"]
    for _ in range(rng.randint(3, STEPS_MAX)):
        name = rng.choice(up + down)
        words: list[object] = [name]
        if rng.random() < 0.15:
            kind = pick(FLEET)
            words = []
            if kind == "new":
                count = rng.randint(1, max(1, size - len(up)))
                words += unused[:count]
                up += unused[:count]
                del unused[:count]
            elif kind == "split":
                words += sorted(rng.sample(up, rng.randint(min(1, len(up)), (len(up) + 1) // 2)))
            elif kind in ("loss", "skip"):
                words.append(rng.choice((0.1, 0.3) if kind == "loss" else SKIPS_H))
            elif kind == "blackout":  # All machines but at most one go down together.
                kind = rng.choice(("stop", "cut"))
                gone = [other for other in up if other != name]
                words += gone
                down += gone
                up = [other for other in up if other == name]
        elif name in up:
            kind = pick(WHILE_UP)
            if kind in ENDINGS:
                up.remove(name)
                down.append(name)
            elif kind == "forget":
                words.append(rng.choice(down or up))
            elif kind == "pause":
                words.append(rng.choice(WAITS_S))
            elif kind == "disk":
                words.append(rng.choice(("full", "read-only", "")))
            elif kind == "clock":
                words.append(rng.choice(CLOCK_STEPS_S))
        else:
            kind = pick(WHILE_DOWN)
            if kind == "replace" and unused:
                up.append(unused.pop(0))
                words.append(up[-1])
                down.remove(name)
            elif kind != "move":
                kind = "start" if kind == "replace" else kind
                down.remove(name)
                up.append(name)
        steps += _with_context(" ".join(map(str, (kind, *words))), name, rng.choice(up or down), rng)
        steps.append(f"wait {rng.choice(WAITS_S)}")
    steps += [f"start {name}" for name in down if rng.random() < 0.5]
    if seed % 5 == 0:
        steps += ["calm", rng.choice(("week", "week restarting"))]
    elif seed % 10 == 1:
        steps += ["calm", "wait 300"]  # Silent machines are lost meanwhile.
    steps = [step.replace("stop", rng.choice(STOPS)) for step in steps if step != "wait 0"]
    steps = [*_with_returns(steps, seed)]
    modes = ["delay_tags"] if rng.random() < 0.5 else []
    return [*modes, f"seeds {rng.choice(('all', 'few', 'temporary'))}", *_with_instances(steps, seed)]


def _with_returns(steps: list[str], seed: int) -> Iterator[str]:
    """In a quarter of the histories, suspend machines, often while another one retires, or move one in."""
    rng = Random(f"{seed}/returns")
    share = rng.choice((0, 0, 0, 0.5))
    names = steps[0].split()[1:]
    suspended = set()
    for step in steps:
        kind, *words = step.split()
        if kind in ("kill", "cut", "poweroff") and len(words) == 1 and rng.random() < share:
            suspended.add(words[0])
            yield f"suspend {words[0]}"
            if rng.random() < 0.5:
                yield from ("wait 15", f"leave {rng.choice(names)}", f"skip {rng.choice(SKIPS_H)}", "wait 20")
        elif kind == "start" and words[0] in suspended:
            yield f"restore {words[0]}"
        else:
            yield step
        if kind == "wait" and rng.random() < share / 10:
            yield from ("move_in z", "wait 5")


def _with_instances(steps: list[str], seed: int) -> Iterator[str]:
    """In half of the histories, give some machines a second instance, and now and then change that."""
    rng = Random(f"{seed}/instances")
    share = rng.choice((0, 0.5))
    for step in steps:
        yield step
        kind, *names = step.split()
        for name in names if kind in ("new", "tag", "drain") else ():
            if rng.random() < share:
                yield f"second {name} {rng.choice(('steady', 'steady', 'together', ''))}".strip()
                if rng.random() < 0.3:
                    yield f"service {name}"


def _with_context(step: str, name: str, other: str, rng: Random) -> list[str]:
    """Usually add the events and restarts without which a step has no effect. They would rarely meet it by chance."""
    kind = step.split()[0] if rng.random() < 0.75 else ""
    wait = f"wait {rng.choice(WAITS_S)}"
    if kind in ("disk", "slow"):
        restart = rng.choice(([f"restart {name}"], [f"{rng.choice(('stop', 'cut'))} {name}", wait, f"start {name}"]))
        return [step, f"event {other}", f"event {other}", f"wait {rng.choice((0.01, 1, 3))}", *restart]
    if kind == "start_behind":
        return [f"event {other}", "wait 70", step]
    if kind == "query":
        return [step, "wait 0.01", f"kill {other}", f"start {other}"]
    return [step]
