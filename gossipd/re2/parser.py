"""Compiler of regular expressions as Go's regexp package reads them (RE2 syntax): from text to what `machine` runs."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, NamedTuple

from gossipd.errors import GossipdError
from gossipd.re2.characters import case_forms, unicode_class

PATTERN_CHARS_MAX = 4096
REPEAT_MAX = 1000  # Go's limit, for nested repeats their product
DEPTH_MAX = 1000  # Go's limit for the levels of an expression, see `Part`
FOLD_WORK = 4  # how much more a character costs where case is ignored
EMIT_WORK = 1  # steps that compiling an instruction costs


class RegexError(GossipdError):
    """The expression is invalid, or takes too much work. The text is for users."""


Predicate = Callable[[str], object]
CHAR, SPLIT, JUMP, ASSERT, MATCH = range(5)
Instruction = tuple[int, Any, Any]
"""(CHAR, predicate, work) (SPLIT, way, way) (JUMP, way, -) (ASSERT, kind, -) (MATCH, -, -). A way leads so many
instructions ahead, so a part of a program can be copied."""


class Part(NamedTuple):
    """What the parser remembers of a subexpression that it has compiled."""

    start: int  # the index of its first instruction
    repeats: int = 1  # the largest product of nested counts in it
    depth: int = 1  # each capturing group, repetition, sequence and alternation adds a level


class _Group:
    """A group whose end has not been read yet. The whole expression is one too."""

    __slots__ = ("captures", "outer_flags", "branch_start", "parts", "branches")

    def __init__(self, start: int, captures: bool, outer_flags: tuple[bool, bool, bool]) -> None:
        self.captures, self.outer_flags = captures, outer_flags
        self.branch_start = start  # of the alternative that is being read
        self.parts: list[Part] = []  # of that alternative
        self.branches: list[Part] = []  # the alternatives before it


BEGIN_TEXT, END_TEXT, BEGIN_LINE, END_LINE, WORD_EDGE, NO_WORD_EDGE = "A", "z", "^", "$", "b", "B"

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
_FLAGS = re.compile(r"([imsU]*)(?:-([imsU]+))?([:)])")  # U swaps greedy and lazy
_ESCAPES = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


def _spans(text: str) -> Predicate:
    """A predicate for one of the classes above."""
    return re.compile(f"[{text}]").match


def _not(inner: Predicate) -> Predicate:
    return lambda c: not inner(c)


def _folded(inner: Predicate) -> Predicate:
    """`inner` for any case of a character."""
    return lambda c: any(map(inner, case_forms(c)))


class Parser:
    """Reads the pattern from left to right; the flags i, m and s are those in force at this point.

    There is one program, and the operand of a repetition is always at its end. So nothing is copied for a group, and
    open groups are on a stack of their own: Go allows more of them than Python allows calls.
    """

    def __init__(self, pattern: str, spend: Callable[[int], None], size_max: int) -> None:
        """`spend(steps)` raises RegexError if the expression takes too much work; `size_max`: instructions."""
        if len(pattern) > PATTERN_CHARS_MAX:
            raise RegexError(f"expression longer than {PATTERN_CHARS_MAX} characters")
        if any("\ud800" <= c <= "\udfff" for c in pattern):
            raise RegexError("expression is not UTF-8")
        self._pattern, self._spend, self._size_max, self._at = pattern, spend, size_max, 0
        self._fold = self._multiline = self._dot_all = False
        self._program: list[Instruction] = []
        self._groups: list[_Group] = []

    def parse(self) -> list[Instruction]:
        self._begin_group(captures=False)
        while self._at < len(self._pattern):
            if (span := self._repeat()) is not None:
                self._repeat_last_part(*span)
            else:
                self._token()
        if len(self._groups) > 1:
            raise RegexError("missing closing )")
        self._end_group()
        self._check_size(0)
        return [*self._program, (MATCH, None, None)]

    def _peek(self, what: str) -> bool:
        return self._pattern.startswith(what, self._at)

    def _take(self, what: str) -> bool:
        if self._peek(what):
            self._at += len(what)
            return True
        return False

    def _next(self) -> str:
        if self._at >= len(self._pattern):
            raise RegexError("expression ends too early")
        self._at += 1
        return self._pattern[self._at - 1]

    def _until(self, end: str, what: str) -> str:
        stop = self._pattern.find(end, self._at)
        if stop < 0:
            raise RegexError(f"missing {end} after {what}")
        text, self._at = self._pattern[self._at : stop], stop + len(end)
        return text

    def _check_size(self, more: int) -> None:
        if len(self._program) + more >= self._size_max:
            raise RegexError("expression too large")

    def _token(self) -> None:
        """Compile anything but a repetition operator."""
        c = self._next()
        if c == "(":
            self._open()
        elif c == "|":
            self._next_branch()
        elif c == ")":
            if len(self._groups) == 1:
                raise RegexError("unexpected )")
            whole = self._end_group()
            self._groups[-1].parts.append(whole)
        elif c == "\\" and self._take("Q"):
            quoted, end, _ = self._pattern[self._at :].partition("\\E")  # the end is optional
            self._at += len(quoted) + len(end)
            for one in quoted:
                self._add(self._literal(one))
        else:
            self._add(self._atom(c))

    def _add(self, instruction: Instruction) -> None:
        self._groups[-1].parts.append(Part(len(self._program)))
        self._program.append(instruction)

    # groups and alternatives

    def _open(self) -> None:
        """After `(`. Flags without a colon begin no group, and hold until the enclosing group ends."""
        if self._take("?P<"):
            name = self._until(">", "group name")  # Go allows the same name twice
            if not (name.isascii() and name.replace("_", "a").isalnum()):
                raise RegexError("invalid named capture")
        elif self._take("?"):
            self._set_flags()
            return
        self._begin_group(captures=True)

    def _set_flags(self) -> None:
        found = _FLAGS.match(self._pattern, self._at)
        if not found:
            raise RegexError("invalid or unsupported Perl syntax")
        self._at = found.end()
        if found[3] == ":":
            self._begin_group(captures=False)
        for flags, on in ((found[1], True), (found[2] or "", False)):
            self._fold = on if "i" in flags else self._fold
            self._multiline = on if "m" in flags else self._multiline
            self._dot_all = on if "s" in flags else self._dot_all

    def _begin_group(self, captures: bool) -> None:
        self._groups.append(_Group(len(self._program), captures, (self._fold, self._multiline, self._dot_all)))

    def _next_branch(self) -> None:
        group, program = self._groups[-1], self._program
        program.insert(group.branch_start, (SPLIT, 1, len(program) - group.branch_start + 2))
        program.append((JUMP, None, None))  # `_end_group` knows where it leads
        group.branches.append(_joined(group.branch_start, group.parts))
        group.branch_start, group.parts = len(program), []

    def _end_group(self) -> Part:
        group, program = self._groups.pop(), self._program
        self._fold, self._multiline, self._dot_all = group.outer_flags
        branches = [*group.branches, _joined(group.branch_start, group.parts)]
        for branch in branches[1:]:
            jump = branch.start - 1
            program[jump] = JUMP, len(program) - jump, None
        start, repeats, depth = _joined(branches[0].start, branches)
        return _checked(Part(start, repeats, depth + group.captures))

    # repetitions

    def _repeat_last_part(self, least: int, most: int) -> None:
        """After an operator. `(?i)` and `\\Q\\E` are no parts, so an operator after them repeats what came before."""
        parts = self._groups[-1].parts
        if not parts:
            raise RegexError("missing argument to repetition operator")
        self._take("?")  # lazy: whether something matches does not depend on it
        if self._repeat() is not None:
            raise RegexError("invalid nested repetition operator")
        start, repeats, depth = parts[-1]
        parts[-1] = _checked(Part(start, repeats * max(1, least, most) if most else 1, depth + 1))
        self._emit_repetition(start, least, most)

    def _emit_repetition(self, start: int, least: int, most: int) -> None:
        """The operand is the program from `start` on, and stays there as the first copy. `most` is -1 for no limit."""
        program = self._program
        if most == 0:
            del program[start:]
            return
        size, copies = len(program) - start, max(1, least, most)
        if copies > 1:
            self._spend(EMIT_WORK * (size + 1) * copies)
            self._check_size(size * (copies - 1))
            operand = program[start:]
            program += operand * (least - 1)
            for left in range(most - max(1, least), 0, -1):
                program += [(SPLIT, 1, (size + 1) * left), *operand]
        if most < 0:
            program.append((SPLIT, -size, 1))
        if least == 0:
            program.insert(start, (SPLIT, 1, len(program) - start + 1))

    def _repeat(self) -> tuple[int, int] | None:
        """Take one of * + ? {n} {n,} {n,m}. Other braces are literal, also those around a number like 01."""
        if self._take("*"):
            return 0, -1
        if self._take("+"):
            return 1, -1
        if self._take("?"):
            return 0, 1
        return self._counted()

    def _counted(self) -> tuple[int, int] | None:
        found = _COUNTS.match(self._pattern, self._at)
        if not found:
            return None
        self._at = found.end()
        low, comma, high = found.groups()
        least = int(low[:5])
        most = least if not comma else int(high[:5]) if high else -1
        if max(least, most) > REPEAT_MAX or 0 <= most < least:
            raise RegexError("invalid repeat count")
        return least, most

    # single characters and assertions

    def _atom(self, c: str) -> Instruction:
        """What begins with `c`, which has been taken."""
        if c == "[":
            return self._char_class()
        if c == "\\":
            return self._escape()
        if c == "^":
            return ASSERT, BEGIN_LINE if self._multiline else BEGIN_TEXT, None
        if c == "$":
            return ASSERT, END_LINE if self._multiline else END_TEXT, None
        if c == ".":
            return CHAR, (lambda _: True) if self._dot_all else (lambda c: c != "\n"), 0
        return self._literal(c)

    def _literal(self, c: str) -> Instruction:
        return CHAR, self._cased(lambda other: other == c), self._work(1)

    def _escape(self) -> Instruction:
        for kind in (BEGIN_TEXT, END_TEXT, WORD_EDGE, NO_WORD_EDGE):
            if self._take(kind):
                return ASSERT, kind, None
        predicate = self._escaped_class()
        return self._literal(self._escaped_char()) if predicate is None else (CHAR, predicate, self._work(1))

    def _escaped_class(self) -> Predicate | None:
        """After a backslash: \\d, \\pL and their like, or None without taking anything."""
        c = self._pattern[self._at : self._at + 1]
        if c and c in "dswDSW":
            self._at += 1
            spans = _spans(_PERL[c.lower()])
            return self._cased(spans) if c.islower() else _not(self._cased(spans))
        if c and c in "pP":
            self._at += 1
            return self._property(negated=c == "P")
        return None

    def _property(self, negated: bool) -> Predicate:
        name = self._until("}", "\\p{") if self._take("{") else self._next()
        if name.startswith("^"):
            name, negated = name[1:], not negated
        members = unicode_class(name)
        if members is None:
            raise RegexError(f"unknown character class {name!r}")
        predicate = self._cased(members)
        return _not(predicate) if negated else predicate

    def _cased(self, predicate: Predicate) -> Predicate:
        return _folded(predicate) if self._fold else predicate

    def _escaped_char(self) -> str:
        """After a backslash: the one character meant."""
        c = self._next()
        if c in _ESCAPES:
            return _ESCAPES[c]
        if c == "x":
            digits = self._until("}", "\\x{") if self._take("{") else self._next() + self._next()
            return _code_point(digits, 16)
        if c == "0" or (c in "1234567" and self._pattern[self._at : self._at + 1] in tuple("01234567")):
            digits = c
            while len(digits) < 3 and self._pattern[self._at : self._at + 1] in tuple("01234567"):
                digits += self._next()
            return _code_point(digits, 8)
        if c.isascii() and not c.isalnum():
            return c
        raise RegexError(f"invalid escape sequence: backslash and {c!r}")

    def _char_class(self) -> Instruction:
        negated = self._take("^")
        pairs: list[tuple[str, str]] = []
        classes: list[Predicate] = []
        first = True
        while first or not self._peek("]"):
            first = False
            if self._peek("[:") and self._pattern.find(":]", self._at + 2) >= 0:
                self._at += 2
                classes.append(self._posix_class())
                continue
            if self._take("\\"):
                named = self._escaped_class()
                if named is not None:
                    classes.append(named)
                    continue
                low = self._escaped_char()
            else:
                low = self._next()
            pairs.append((low, self._range_end(low)))
        self._take("]")
        classes.append(self._cased(lambda c: any(low <= c <= high for low, high in pairs)))
        return CHAR, lambda c: any(one(c) for one in classes) != negated, self._work(len(classes) + len(pairs))

    def _work(self, predicates: int) -> int:
        """What it costs to ask so many predicates."""
        return predicates * (FOLD_WORK if self._fold else 1)

    def _range_end(self, low: str) -> str:
        if not self._peek("-") or self._peek("-]"):
            return low
        self._at += 1
        high = self._escaped_char() if self._take("\\") else self._next()
        if high < low:
            raise RegexError("invalid character class range")
        return high

    def _posix_class(self) -> Predicate:
        name = self._until(":]", "[:")
        negated = name.startswith("^")
        if name.lstrip("^") not in _POSIX or name.startswith("^^"):
            raise RegexError(f"invalid character class range, there is no class {name!r}")
        predicate = self._cased(_spans(_POSIX[name.lstrip("^")]))
        return _not(predicate) if negated else predicate


def _joined(start: int, parts: list[Part]) -> Part:
    """A sequence or an alternation of `parts`."""
    if len(parts) < 2:
        return parts[0] if parts else Part(start)
    return Part(start, max(part.repeats for part in parts), max(part.depth for part in parts) + 1)


def _checked(part: Part) -> Part:
    if part.repeats > REPEAT_MAX:
        raise RegexError("invalid repeat count")
    if part.depth > DEPTH_MAX:
        raise RegexError("expression nests too deeply")
    return part


def _code_point(digits: str, base: int) -> str:
    if digits.strip("0123456789abcdefABCDEF") or not digits:
        raise RegexError("invalid escape sequence")
    value = int(digits, base)
    if value > 0x10FFFF:
        raise RegexError("invalid escape sequence")
    return chr(value)
