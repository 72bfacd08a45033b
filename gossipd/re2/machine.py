"""Regular expressions as Go's regexp package reads them (RE2 syntax), in time linear in the text.

Any node of the cluster may send expressions in the filters of a query. Python's `re` backtracks, and reads some of
them differently. Here an expression becomes a small machine whose states are computed when needed and then kept, so
each character of a text is read once. The work that one expression may cause is limited.

    Regex("^web$").search("web-1")      # False; raises RegexError for what Go refuses

The reference is Go 1.19, with which Debian 12 builds Serf, and so Unicode 13. Each byte of a text that is not UTF-8
counts as U+FFFD. Two defects of that version are not imitated, as they contradict its own syntax:

* If neighbouring alternatives begin with the same capital letter, and only one of them ignores its case, Go 1.19 treats
  both like the first: `A.|[Aa]b` does not match "ab" there. Later versions agree with this module.
* After `^`, a surrogate such as `\\x{d800}` may match U+FFFD there. Here it matches nothing.
"""

from __future__ import annotations

from gossipd.re2.parser import (
    BEGIN_LINE,
    BEGIN_TEXT,
    CHAR,
    END_LINE,
    END_TEXT,
    JUMP,
    MATCH,
    SPLIT,
    WORD_EDGE,
    Parser,
    RegexError,
)

PROGRAM_MAX = 10_000  # instructions
WORK_MAX = 200_000
"""Steps of one expression, about 50 ms: instructions visited to compute new states, and the costs below."""
PARSE_WORK = 8  # steps that parsing a character costs
STATE_WORK = 8  # ... and computing a state: limits their number, and so the memory


class Work:
    """The steps that one expression, or several together, may still take."""

    __slots__ = ("left",)

    def __init__(self, left: int = WORK_MAX) -> None:
        self.left = left

    def spend(self, steps: int) -> None:
        """Raises RegexError if there are not so many left."""
        self.left -= steps
        if self.left < 0:
            raise RegexError("expression takes too much work")


_EDGE, _NEWLINE, _WORD, _OTHER = range(4)
"""What stands beside a position: the text's edge, or this kind of character."""


def _kind(c: str) -> int:
    if c == "\n":
        return _NEWLINE
    return _WORD if c.isascii() and (c.isalnum() or c == "_") else _OTHER


def _holds(assertion: object, before: int, after: int) -> bool:
    if assertion == BEGIN_TEXT:
        return before == _EDGE
    if assertion == END_TEXT:
        return after == _EDGE
    if assertion == BEGIN_LINE:
        return before in (_EDGE, _NEWLINE)
    if assertion == END_LINE:
        return after in (_EDGE, _NEWLINE)
    return ((before == _WORD) != (after == _WORD)) == (assertion == WORD_EDGE)


class _State:
    """Where the machine may stand between two characters, and what it stands behind."""

    __slots__ = ("places", "before", "next", "matches_at_end")

    def __init__(self, places: tuple[int, ...], before: int) -> None:
        self.places, self.before = places, before
        self.next: dict[str, _State] = {}
        self.matches_at_end: bool | None = None  # not known yet


_MATCHED = _State((), _OTHER)


class Regex:
    """A compiled expression. Raises RegexError if Go's regexp would refuse it, or it is too large."""

    def __init__(self, pattern: str, work: Work | None = None, size_max: int = PROGRAM_MAX) -> None:
        """`work` pays for compiling and for all searches; `size_max`: instructions."""
        self._work = Work() if work is None else work
        self._work.spend(PARSE_WORK * len(pattern))
        self._program = Parser(pattern, self._work.spend, size_max).parse()
        self._start = _State((0,), _EDGE)
        self._states: dict[tuple[tuple[int, ...], int], _State] = {((0,), _EDGE): self._start}

    def search(self, text: str) -> bool:
        """Whether the expression matches anywhere in `text`. Raises RegexError once it took too much work."""
        if not text.isascii():
            text = "".join("\ufffd" if "\ud800" <= c <= "\udfff" else c for c in text)
        state = self._start
        for c in text:
            following = state.next.get(c)
            if following is None:
                following = self._step(state, c)
            if following is _MATCHED:
                return True
            state = following
        if state.matches_at_end is None:
            state.matches_at_end = self._reachable(state, _EDGE)[1]
        return state.matches_at_end

    def _step(self, state: _State, c: str) -> _State:
        kind = _kind(c)
        characters, matched = self._reachable(state, kind)
        if matched:
            following = _MATCHED
        else:
            program = self._program
            self._work.spend(sum(program[at][2] for at in characters))
            places = {0, *(at + 1 for at in characters if program[at][1](c))}  # 0: a match may begin anywhere
            key = tuple(sorted(places)), kind
            following = self._states.get(key) or self._states.setdefault(key, _State(*key))
        state.next[c] = following
        return following

    def _reachable(self, state: _State, after: int) -> tuple[list[int], bool]:
        """The character instructions reachable without taking one, and whether the end of the program is."""
        program, seen, todo, characters = self._program, set(state.places), list(state.places), []
        matched = False
        while todo:
            at = todo.pop()
            op, x, y = program[at]
            targets: tuple[int, ...] = ()
            if op == CHAR:
                characters.append(at)
            elif op == SPLIT:
                targets = at + x, at + y
            elif op == JUMP:
                targets = (at + x,)
            elif op == MATCH:
                matched = True
                break
            elif _holds(x, state.before, after):
                targets = (at + 1,)
            for target in targets:
                if target not in seen:
                    seen.add(target)
                    todo.append(target)
        self._work.spend(len(seen) + STATE_WORK)
        return characters, matched
