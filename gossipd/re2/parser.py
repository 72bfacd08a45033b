"""Compiles a regular expression in the syntax of Go's regexp package (RE2) into the program that `machine.py` runs."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, NamedTuple

from gossipd.errors import GossipdError
from gossipd.re2.characters import case_forms, unicode_class

PATTERN_CHARS_MAX = 4096
"""The longest expression that is accepted."""
REPEAT_MAX = 1000
"""Go's limit on a repeat count, and on the product of nested counts."""
DEPTH_MAX = 1000
"""Go's limit on the nesting of an expression. See `Part.depth`."""
FOLD_WORK = 4
"""The factor by which testing a character costs more when case is ignored."""
EMIT_WORK = 1
"""The steps charged for each instruction that a repetition copies."""
UNBOUNDED = -1
"""The maximum count of a repetition that has none, such as `*`."""


class RegexError(GossipdError):
    """The expression is invalid or takes too much work. The text is meant for users."""


Predicate = Callable[[str], object]
CHAR, SPLIT, JUMP, ASSERT, MATCH = range(5)
Instruction = tuple[int, Any, Any]
"""One instruction of a program: an opcode and two operands.

    (CHAR, predicate, cost)     consume a character that the predicate accepts; testing it costs `cost` steps
    (SPLIT, offset, offset)     continue at both targets
    (JUMP, offset, None)        continue at the target
    (ASSERT, assertion, None)   continue only if the zero-width assertion holds
    (MATCH, None, None)         report a match

Offsets are relative to their instruction, so a part of a program can be copied or moved unchanged.
"""


class Part(NamedTuple):
    """The summary of a subexpression that has been compiled."""

    start: int  # the index of its first instruction
    repeats: int = 1  # the largest product of nested repeat counts in it
    depth: int = 1  # each capturing group, repetition, sequence and alternation adds a level


class _Group:
    """A group whose closing parenthesis has not been read yet. The whole expression counts as a group too."""

    __slots__ = ("captures", "outer_flags", "branch_start", "parts", "branches")

    def __init__(self, start: int, captures: bool, outer_flags: frozenset[str]) -> None:
        self.captures = captures
        self.outer_flags = outer_flags  # the flags to restore at the end of the group
        self.branch_start = start  # the index of the first instruction of the current alternative
        self.parts: list[Part] = []  # the parts of the current alternative
        self.branches: list[Part] = []  # the earlier alternatives


# The zero-width assertions. Each value is the character that denotes it in an expression, such as the A of \A.
BEGIN_TEXT = "A"
END_TEXT = "z"
BEGIN_LINE = "^"
END_LINE = "$"
WORD_EDGE = "b"
NO_WORD_EDGE = "B"

# The characters of the named classes, such as \d and [:alpha:], in the syntax of a character class.
_PERL = {"d": "0-9", "s": "\t\n\f\r ", "w": "0-9A-Za-z_"}
_POSIX = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "ascii": "\x00-\x7f",
    "blank": "\t ",
    "cntrl": "\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": "!-/:-@[-`{-~",
    "space": "\t-\r ",
    "upper": "A-Z",
    "word": "0-9A-Za-z_",
    "xdigit": "0-9A-Fa-f",
}
_COUNTS = re.compile(r"\{(0|[1-9][0-9]*)(?:(,)(0|[1-9][0-9]*)?)?\}")
IGNORE_CASE, MULTILINE, DOT_ALL = "i", "m", "s"
# The flag U swaps greedy and lazy repetition, which does not affect whether a text matches.
_FLAGS = re.compile(r"([imsU]*)(?:-([imsU]+))?([:)])")
_OCTAL = re.compile(r"[0-7]{2,3}|0")  # Any other single digit would be a backreference.
_ESCAPES = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


def _ascii_class(text: str) -> Predicate:
    """Return a predicate for the characters and ranges in `text`, which is a value of _PERL or _POSIX."""
    return re.compile(f"[{text}]").match


class Parser:
    """Compiles one pattern in a single pass from left to right.

    All instructions are appended to one program, and the operand of a repetition is always at its end, so a group needs
    no copying. Open groups are kept on an explicit stack, because Go allows deeper nesting than Python's recursion
    limit.

    `spend(steps)` charges the work budget, and raises RegexError when it runs out. `size_max` limits the number of
    instructions.
    """

    def __init__(self, pattern: str, spend: Callable[[int], None], size_max: int) -> None:
        if len(pattern) > PATTERN_CHARS_MAX:
            raise RegexError(f"expression longer than {PATTERN_CHARS_MAX} characters")
        if any("\ud800" <= c <= "\udfff" for c in pattern):
            raise RegexError("expression is not valid UTF-8")
        self._pattern = pattern
        self._spend = spend
        self._size_max = size_max
        self._position = 0
        self._flags: frozenset[str] = frozenset()  # those in effect at the current position
        self._program: list[Instruction] = []
        self._groups: list[_Group] = []

    def parse(self) -> list[Instruction]:
        """Compile the pattern, and return its program. Raises RegexError."""
        self._begin_group(captures=False)
        while self._position < len(self._pattern):
            if (counts := self._parse_repeat_operator()) is not None:
                self._repeat_last_part(*counts)
            else:
                self._parse_token()
        if len(self._groups) > 1:
            raise RegexError("missing closing )")
        self._end_group()
        self._validate_size(0)
        return [*self._program, (MATCH, None, None)]

    def _peek(self, text: str) -> bool:
        """Return True if `text` comes next in the pattern."""
        return self._pattern.startswith(text, self._position)

    def _accept(self, text: str) -> bool:
        """Consume `text` if it comes next, and return whether it did."""
        if self._peek(text):
            self._position += len(text)
            return True
        return False

    def _next_char(self) -> str:
        """Consume and return one character. Raises RegexError at the end of the pattern."""
        if self._position >= len(self._pattern):
            raise RegexError("unexpected end of expression")
        self._position += 1
        return self._pattern[self._position - 1]

    def _read_until(self, end: str, construct: str) -> str:
        """Consume the pattern through the next `end`, and return the text before it.

        Raises RegexError, which names the unterminated `construct`, if there is no `end`.
        """
        stop = self._pattern.find(end, self._position)
        if stop < 0:
            raise RegexError(f"missing {end} after {construct}")
        text = self._pattern[self._position : stop]
        self._position = stop + len(end)
        return text

    def _validate_size(self, added: int) -> None:
        """Raise RegexError unless the program has room for `added` more instructions and the final MATCH."""
        if len(self._program) + added >= self._size_max:
            raise RegexError("expression too large")

    def _parse_token(self) -> None:
        """Consume and compile the next token, which must not be a repetition operator."""
        c = self._next_char()
        if c == "(":
            self._parse_group_start()
        elif c == "|":
            self._next_branch()
        elif c == ")":
            if len(self._groups) == 1:
                raise RegexError("unexpected )")
            group = self._end_group()
            self._groups[-1].parts.append(group)
        elif c == "\\" and self._accept("Q"):
            quoted, end, _ = self._pattern[self._position :].partition("\\E")  # \E is optional
            self._position += len(quoted) + len(end)
            for character in quoted:
                self._emit(self._literal(character))
        else:
            self._emit(self._parse_atom(c))

    def _emit(self, instruction: Instruction) -> None:
        """Append one instruction to the program, as a new part of the current alternative."""
        self._groups[-1].parts.append(Part(len(self._program)))
        self._program.append(instruction)

    # groups and alternatives

    def _parse_group_start(self) -> None:
        """Parse what follows an opening parenthesis: the start of a group, or a change of flags."""
        if self._accept("?P<"):
            name = self._read_until(">", "group name")  # Go allows the same name twice
            if not (name.isascii() and name.replace("_", "a").isalnum()):
                raise RegexError("invalid named capture")
        elif self._accept("?"):
            self._set_flags()
            return
        self._begin_group(captures=True)

    def _set_flags(self) -> None:
        """Parse the flags after `(?`, and apply them.

        `(?i:` opens a non-capturing group with those flags. `(?i)` only sets them for the rest of the current group.
        """
        match = _FLAGS.match(self._pattern, self._position)
        if not match:
            raise RegexError("invalid or unsupported Perl syntax")
        self._position = match.end()
        flags_to_set, flags_to_clear, terminator = match.groups(default="")
        if terminator == ":":
            self._begin_group(captures=False)
        self._flags = self._flags.union(flags_to_set).difference(flags_to_clear)

    def _begin_group(self, captures: bool) -> None:
        """Open a group at the end of the program, and save the current flags for `_end_group`."""
        self._groups.append(_Group(len(self._program), captures, self._flags))

    def _next_branch(self) -> None:
        """Finish the current alternative at a `|`, and start the next one."""
        group = self._groups[-1]
        program = self._program
        program.insert(group.branch_start, (SPLIT, 1, len(program) - group.branch_start + 2))
        program.append((JUMP, None, None))  # `_end_group` fills in the target
        group.branches.append(_combine(group.branch_start, group.parts))
        group.branch_start = len(program)
        group.parts = []

    def _end_group(self) -> Part:
        """Close the innermost group, point the jumps of its alternatives at its end, and return its summary."""
        group = self._groups.pop()
        program = self._program
        self._flags = group.outer_flags
        branches = [*group.branches, _combine(group.branch_start, group.parts)]
        for branch in branches[1:]:
            jump = branch.start - 1
            program[jump] = JUMP, len(program) - jump, None
        start, repeats, depth = _combine(branches[0].start, branches)
        if group.captures:
            depth += 1
        return _validate_limits(Part(start, repeats, depth))

    # repetitions

    def _repeat_last_part(self, min_count: int, max_count: int) -> None:
        r"""Apply a repetition operator, which has just been consumed, to the part before it.

        `(?i)` and an empty `\Q\E` are not parts, so an operator after them repeats what precedes them.
        """
        parts = self._groups[-1].parts
        if not parts:
            raise RegexError("missing argument to repetition operator")
        self._accept("?")  # laziness does not affect whether a text matches
        if self._parse_repeat_operator() is not None:
            raise RegexError("invalid nested repetition operator")
        start, repeats, depth = parts[-1]
        repeats = repeats * max(1, min_count, max_count) if max_count else 1
        parts[-1] = _validate_limits(Part(start, repeats, depth + 1))
        self._emit_repetition(start, min_count, max_count)

    def _emit_repetition(self, start: int, min_count: int, max_count: int) -> None:
        """Rewrite the instructions from index `start` on so that they match `min_count` to `max_count` times.

        `max_count` may be UNBOUNDED. The existing instructions stay in place as the first copy.
        """
        program = self._program
        if max_count == 0:
            del program[start:]
            return
        size = len(program) - start
        copies = max(1, min_count, max_count)
        if copies > 1:
            self._spend(EMIT_WORK * (size + 1) * copies)
            self._validate_size(size * (copies - 1))
            operand = program[start:]
            program += operand * (min_count - 1)
            for optional_copies in range(max_count - max(1, min_count), 0, -1):
                program += [(SPLIT, 1, (size + 1) * optional_copies), *operand]
        if max_count == UNBOUNDED:
            program.append((SPLIT, -size, 1))
        if min_count == 0:
            program.insert(start, (SPLIT, 1, len(program) - start + 1))

    def _parse_repeat_operator(self) -> tuple[int, int] | None:
        """Consume one of `* + ? {n} {n,} {n,m}`, and return its minimum and maximum count, or None if none is next."""
        if self._accept("*"):
            return 0, UNBOUNDED
        if self._accept("+"):
            return 1, UNBOUNDED
        if self._accept("?"):
            return 0, 1
        return self._parse_repeat_counts()

    def _parse_repeat_counts(self) -> tuple[int, int] | None:
        """Consume `{n}`, `{n,}` or `{n,m}`, and return its minimum and maximum count, or None if none is next.

        Any other braces are literal text, including those around a number with a leading zero.
        """
        match = _COUNTS.match(self._pattern, self._position)
        if not match:
            return None
        self._position = match.end()
        low, comma, high = match.groups()
        # Five digits are enough to exceed REPEAT_MAX, so a longer number need not be converted in full.
        min_count = int(low[:5])
        if not comma:
            max_count = min_count
        elif high:
            max_count = int(high[:5])
        else:
            max_count = UNBOUNDED
        if max(min_count, max_count) > REPEAT_MAX or 0 <= max_count < min_count:
            raise RegexError("invalid repeat count")
        return min_count, max_count

    # single characters and assertions

    def _parse_atom(self, c: str) -> Instruction:
        """Return the instruction for the character, class or assertion that begins with the consumed character `c`."""
        if c == "[":
            return self._parse_bracket_class()
        if c == "\\":
            return self._parse_escape()
        if c == "^":
            return ASSERT, BEGIN_LINE if MULTILINE in self._flags else BEGIN_TEXT, None
        if c == "$":
            return ASSERT, END_LINE if MULTILINE in self._flags else END_TEXT, None
        if c == ".":
            return CHAR, (lambda _: True) if DOT_ALL in self._flags else (lambda c: c != "\n"), 0
        return self._literal(c)

    def _literal(self, c: str) -> Instruction:
        """Return the instruction that matches the character `c`, in any case if the flag i is set."""
        return CHAR, self._class_of(lambda other: other == c), self._test_cost(1)

    def _parse_escape(self) -> Instruction:
        """Parse what follows a backslash outside brackets, and return its instruction."""
        for kind in (BEGIN_TEXT, END_TEXT, WORD_EDGE, NO_WORD_EDGE):
            if self._accept(kind):
                return ASSERT, kind, None
        predicate = self._parse_escaped_class()
        if predicate is None:
            return self._literal(self._parse_escaped_char())
        return CHAR, predicate, self._test_cost(1)

    def _parse_escaped_class(self) -> Predicate | None:
        r"""Parse a class such as `\d` or `\pL` after its backslash, and return its predicate.

        Returns None, and consumes nothing, if the escape sequence is not a class.
        """
        c = self._pattern[self._position : self._position + 1]
        if c and c in "dswDSW":
            self._position += 1
            return self._class_of(_ascii_class(_PERL[c.lower()]), negated=c.isupper())
        if c and c in "pP":
            self._position += 1
            return self._parse_unicode_class(negated=c == "P")
        return None

    def _parse_unicode_class(self, negated: bool) -> Predicate:
        r"""Parse the name of a Unicode class after `\p` or `\P`, and return its predicate."""
        name = self._read_until("}", "\\p{") if self._accept("{") else self._next_char()
        if name.startswith("^"):
            name = name[1:]
            negated = not negated
        members = unicode_class(name)
        if members is None:
            raise RegexError(f"unknown character class {name!r}")
        return self._class_of(members, negated)

    def _class_of(self, members: Predicate, negated: bool = False) -> Predicate:
        """Return a predicate for `members`, in all their case forms if the flag i is set, or for all other ones."""
        accepts = (lambda c: any(map(members, case_forms(c)))) if IGNORE_CASE in self._flags else members
        return (lambda c: not accepts(c)) if negated else accepts

    def _parse_escaped_char(self) -> str:
        """Parse an escape sequence after its backslash, and return the single character that it stands for."""
        c = self._next_char()
        if c in _ESCAPES:
            return _ESCAPES[c]
        if c == "x":
            digits = self._read_until("}", "\\x{") if self._accept("{") else self._next_char() + self._next_char()
            return _code_point(digits, 16)
        if octal := _OCTAL.match(self._pattern, self._position - 1):
            self._position = octal.end()
            return _code_point(octal[0], 8)
        if c.isascii() and not c.isalnum():
            return c
        raise RegexError(f"invalid escape sequence: backslash and {c!r}")

    def _parse_bracket_class(self) -> Instruction:
        """Parse a character class after its opening bracket, and return its instruction."""
        negated = self._accept("^")
        ranges: list[tuple[str, str]] = []
        classes: list[Predicate] = []
        start = self._position
        while self._position == start or not self._accept("]"):  # a ] in the first position is a literal
            if self._peek("[:") and self._pattern.find(":]", self._position + 2) >= 0:
                self._position += 2
                classes.append(self._parse_posix_class())
                continue
            if self._accept("\\"):
                named = self._parse_escaped_class()
                if named is not None:
                    classes.append(named)
                    continue
                low = self._parse_escaped_char()
            else:
                low = self._next_char()
            ranges.append((low, self._parse_range_end(low)))
        classes.append(self._class_of(lambda c: any(low <= c <= high for low, high in ranges)))
        cost = self._test_cost(len(classes) + len(ranges))
        return CHAR, lambda c: any(accepts(c) for accepts in classes) != negated, cost

    def _test_cost(self, predicates: int) -> int:
        """Return the steps that it costs to test one character against this many predicates."""
        return predicates * (FOLD_WORK if IGNORE_CASE in self._flags else 1)

    def _parse_range_end(self, low: str) -> str:
        """Parse the rest of a range that starts at `low`, and return its last character, or `low` if none follows."""
        if not self._peek("-") or self._peek("-]"):
            return low
        self._position += 1
        high = self._parse_escaped_char() if self._accept("\\") else self._next_char()
        if high < low:
            raise RegexError("invalid character class range")
        return high

    def _parse_posix_class(self) -> Predicate:
        """Parse a class such as `[:alpha:]` after its `[:`, and return its predicate."""
        name = self._read_until(":]", "[:")
        negated = name.startswith("^")
        if name.lstrip("^") not in _POSIX or name.startswith("^^"):
            raise RegexError(f"invalid character class range: unknown class {name!r}")
        return self._class_of(_ascii_class(_POSIX[name.lstrip("^")]), negated)


def _combine(start: int, parts: list[Part]) -> Part:
    """Return the summary of a sequence or an alternation of `parts` that begins at the index `start`."""
    if len(parts) < 2:
        return parts[0] if parts else Part(start)
    return Part(start, max(part.repeats for part in parts), max(part.depth for part in parts) + 1)


def _validate_limits(part: Part) -> Part:
    """Return `part`, or raise RegexError if it exceeds Go's limits on repetition or nesting."""
    if part.repeats > REPEAT_MAX:
        raise RegexError("invalid repeat count")
    if part.depth > DEPTH_MAX:
        raise RegexError("expression nests too deeply")
    return part


def _code_point(digits: str, base: int) -> str:
    """Return the character whose code point is `digits` in `base`. Raises RegexError if there is none."""
    if digits.strip("0123456789abcdefABCDEF") or not digits:
        raise RegexError("invalid escape sequence")
    value = int(digits, base)
    if value > 0x10FFFF:
        raise RegexError("invalid escape sequence")
    return chr(value)
