"""Decodes msgpack while it arrives, for clients and the RPC server. Used like the Unpacker of the package `msgpack`.

The package takes 5 ms to import, and its versions 1.0.3 to 1.2.0 leak the decoded part of an object that stays
incomplete.
"""

from __future__ import annotations

from struct import Struct

TYPE_CHECKING = False
if TYPE_CHECKING:  # importing these would take longer than decoding a reply
    from collections.abc import Callable

ELEMENTS_MAX = 8192
"""Elements of all arrays and maps in one request: they take up to 100 times the memory that they had as bytes."""
DEPTH_MAX = 8
"""Arrays and maps within each other; real objects have two to four."""

_CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
_NUMBERS = {code: Struct(">" + form) for code, form in enumerate("BHI   fdBHIQbhiq     BHIHIHI", 0xC4) if form != " "}
"""By type byte, the number behind it: the value of a float or int, the length of anything else."""


class Malformed(ValueError):
    """Input that nobody sends who speaks the protocol. The next object cannot be found, so the connection ends."""


class _Group:
    """An array or a map, while its items arrive."""

    __slots__ = ("items", "size", "is_map")

    def __init__(self, size: int, is_map: bool) -> None:
        self.items: list[object] = []  # of a map: key, value, key, value
        self.size, self.is_map = size, is_map

    def value(self) -> object:
        if not self.is_map:
            return self.items
        try:
            return dict(zip(self.items[::2], self.items[1::2], strict=True))
        except TypeError:
            raise Malformed("an array or a map as a key") from None


class Unpacker:
    """`text` makes a value of the bytes of a string."""

    def __init__(self, text: Callable[[bytes], object], elements_max: int = ELEMENTS_MAX) -> None:
        self._text, self._elements_max = text, elements_max
        self.waiting = bytearray()  # received, from the start of the next object
        self._at = self._elements = 0  # how much of it is decoded
        self._groups: list[_Group] = []  # the next value belongs to the last one, and that to the one before

    def feed(self, data: bytes) -> None:
        self.waiting += data

    def __iter__(self) -> Unpacker:
        return self

    def __next__(self) -> object:
        """The next object. Raises StopIteration while it is incomplete, Malformed."""
        while True:
            value = self._read()
            if type(value) is _Group:
                self._groups.append(value)
                group = value
            elif self._groups:
                group = self._groups[-1]
                group.items.append(value)
            else:
                return self._end(value)
            while len(group.items) == group.size:
                value = self._groups.pop().value()
                if not self._groups:
                    return self._end(value)
                group = self._groups[-1]
                group.items.append(value)

    def _end(self, value: object) -> object:
        """The object is complete."""
        del self.waiting[: self._at]
        self._at = self._elements = 0
        return value

    def _read(self) -> object:
        """A value, or the array or map that begins here."""
        if self._at == len(self.waiting):
            raise StopIteration
        code, at = self.waiting[self._at], self._at + 1
        if 0xA0 <= code < 0xC0:  # most values are short strings
            return self._text(self._take(at, code - 0xA0))
        if code < 0x80 or code >= 0xE0 or code in _CONSTANTS:
            self._at = at
            return _CONSTANTS.get(code, code if code < 0x80 else code - 256)
        number = code & 0x0F
        if code > 0xC0:
            if code not in _NUMBERS:
                raise Malformed(f"not a msgpack type: {code:#04x}")
            form = _NUMBERS[code]
            if at + form.size > len(self.waiting):
                raise StopIteration
            (number,) = form.unpack_from(self.waiting, at)
            at += form.size
        if 0xC4 <= code <= 0xC6:
            return self._take(at, number)
        if 0xD9 <= code <= 0xDB:
            return self._text(self._take(at, number))
        self._at = at
        return number if 0xCA <= code <= 0xD3 else self._begin(number, code < 0x90 or code >= 0xDE)

    def _take(self, at: int, size: int) -> bytes:
        end = at + size
        if end > len(self.waiting):
            raise StopIteration
        self._at = end
        return bytes(self.waiting[at:end])

    def _begin(self, count: int, is_map: bool) -> _Group:
        self._elements += count
        if self._elements > self._elements_max or len(self._groups) == DEPTH_MAX:
            raise Malformed("too many elements" if self._elements > self._elements_max else "nested too deeply")
        return _Group(2 * count if is_map else count, is_map)
