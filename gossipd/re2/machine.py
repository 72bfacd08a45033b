"""Matches regular expressions in the syntax of Go's regexp package (RE2), in time linear in the text.

    Regex("^web$").search("web-1")      # False; raises RegexError for an expression that Go rejects

Any node can send expressions in the filters of a query, so matching must be safe for hostile input and must agree with
Serf. Python's `re` and the `regex` package backtrack, `re` reads some expressions differently, and Debian 12 has no RE2
binding for Python. That is why this package is written by hand.

`parser.py` compiles an expression into the program of a nondeterministic automaton. This module runs the program as a
lazy DFA: each state is a set of positions in the program, and is computed when first needed and then cached. Each
character of a text is therefore read only once. A budget of steps limits the work that one expression can cause.

The reference is Go 1.19, with which Debian 12 builds Serf, and hence Unicode 13. Each byte of a text that is not valid
UTF-8 counts as U+FFFD. Two bugs of that version are not imitated, because they contradict its own syntax:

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

PROGRAM_MAX = 10_000
"""The default limit on the instructions of a compiled expression."""
WORK_MAX = 200_000
"""The default budget in steps, which take about 50 ms in all. Visiting one instruction is one step."""
PARSE_WORK = 8
"""The steps charged for parsing one character of an expression."""
STATE_WORK = 8
"""The extra steps charged for computing a state. This limits the number of states, and so the memory."""


class Work:
    """A budget of steps for one expression, or shared by several."""

    __slots__ = ("left",)

    def __init__(self, left: int = WORK_MAX) -> None:
        self.left = left

    def spend(self, steps: int) -> None:
        """Deduct `steps` from the budget. Raises RegexError if that exceeds it."""
        self.left -= steps
        if self.left < 0:
            raise RegexError("expression takes too much work")


_EDGE, _NEWLINE, _WORD, _OTHER = range(4)
"""The contexts on either side of a position: the start or end of the text, or one of three kinds of character."""


def _context_of(c: str) -> int:
    """Return the context that the character `c` gives to assertions: _NEWLINE, _WORD or _OTHER."""
    if c == "\n":
        return _NEWLINE
    return _WORD if c.isascii() and (c.isalnum() or c == "_") else _OTHER


def _assertion_holds(assertion: object, before: int, after: int) -> bool:
    """Return True if a zero-width `assertion` holds at a position between the contexts `before` and `after`."""
    if assertion == BEGIN_TEXT:
        return before == _EDGE
    if assertion == END_TEXT:
        return after == _EDGE
    if assertion == BEGIN_LINE:
        return before in (_EDGE, _NEWLINE)
    if assertion == END_LINE:
        return after in (_EDGE, _NEWLINE)
    at_word_edge = (before == _WORD) != (after == _WORD)
    return at_word_edge if assertion == WORD_EDGE else not at_word_edge


class _State:
    """A state of the DFA: the active `positions` in the program, and the context `before` the next character."""

    __slots__ = ("positions", "before", "transitions", "matches_at_end")

    def __init__(self, positions: tuple[int, ...], before: int) -> None:
        self.positions = positions
        self.before = before
        self.transitions: dict[str, _State] = {}  # the next state for each character seen so far
        self.matches_at_end: bool | None = None  # whether a text that ends here matches; None until computed


_MATCHED = _State((), _OTHER)
"""The final state: a match has been found, so the rest of the text does not matter."""


class Regex:
    """A compiled expression. The constructor raises RegexError if Go would reject `pattern`, or if it is too large.

    `work` is the budget for compiling and for all later searches. `size_max` limits the number of instructions.
    """

    def __init__(self, pattern: str, work: Work | None = None, size_max: int = PROGRAM_MAX) -> None:
        self._work = Work() if work is None else work
        self._work.spend(PARSE_WORK * len(pattern))
        self._program = Parser(pattern, self._work.spend, size_max).parse()
        self._start = _State((0,), _EDGE)
        self._states: dict[tuple[tuple[int, ...], int], _State] = {((0,), _EDGE): self._start}

    def search(self, text: str) -> bool:
        """Return True if the expression matches anywhere in `text`. Raises RegexError if the budget runs out."""
        if not text.isascii():
            text = "".join("\ufffd" if "\ud800" <= c <= "\udfff" else c for c in text)
        state = self._start
        for c in text:
            next_state = state.transitions.get(c)
            if next_state is None:
                next_state = self._add_transition(state, c)
            if next_state is _MATCHED:
                return True
            state = next_state
        if state.matches_at_end is None:
            state.matches_at_end = self._epsilon_closure(state, _EDGE)[1]
        return state.matches_at_end

    def _add_transition(self, state: _State, c: str) -> _State:
        """Compute, cache and return the state that follows `state` on the character `c`."""
        kind = _context_of(c)
        char_positions, matched = self._epsilon_closure(state, kind)
        if matched:
            next_state = _MATCHED
        else:
            positions = {0}  # a match may begin at any character
            self._work.spend(sum(self._program[position][2] for position in char_positions))
            for position in char_positions:
                _, accepts, _ = self._program[position]
                if accepts(c):
                    positions.add(position + 1)
            key = tuple(sorted(positions)), kind
            next_state = self._states.get(key) or self._states.setdefault(key, _State(*key))
        state.transitions[c] = next_state
        return next_state

    def _epsilon_closure(self, state: _State, after: int) -> tuple[list[int], bool]:
        """Follow all instructions from `state` that consume no character. `after` is the next character's context.

        Returns the positions of the CHAR instructions that were reached, and whether MATCH was reached.
        """
        program = self._program
        seen = set(state.positions)
        stack = list(state.positions)
        char_positions = []
        matched = False
        while stack:
            position = stack.pop()
            opcode, first, second = program[position]
            targets: tuple[int, ...] = ()
            if opcode == CHAR:
                char_positions.append(position)
            elif opcode == SPLIT:
                targets = position + first, position + second
            elif opcode == JUMP:
                targets = (position + first,)
            elif opcode == MATCH:
                matched = True
                break
            elif _assertion_holds(first, state.before, after):
                targets = (position + 1,)
            for target in targets:
                if target not in seen:
                    seen.add(target)
                    stack.append(target)
        self._work.spend(len(seen) + STATE_WORK)
        return char_positions, matched
