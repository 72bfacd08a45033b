"""An incremental MessagePack decoder for the RPC server and the clients.

It is used like the `Unpacker` of the `msgpack` package, which it replaces for two reasons. Importing the package would
add about 35 % to the CPU time of `gossipctl members`. Also, versions 1.0.3 (Debian 12) to 1.2.0 leak the decoded part
of an object that is never completed, so a client could exhaust the daemon's memory.
"""

from __future__ import annotations

from struct import Struct

TYPE_CHECKING = False
if TYPE_CHECKING:  # importing these would take longer than decoding a reply
    from collections.abc import Callable

ELEMENTS_MAX = 8192
"""The limit on array items and map entries in one request. Decoded, they take up to 100 times their encoded size."""
DEPTH_MAX = 8
"""The limit on nested arrays and maps. Real objects have two to four levels."""

_CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
"""The values that consist of their type byte alone, apart from small integers."""
_NUMBERS = {
    first_code + offset: Struct(">" + letter)
    for first_code, letters in (
        (0xC4, "BHI"),  # bin 8, 16, 32
        (0xCA, "fd"),  # float 32, 64
        (0xCC, "BHIQ"),  # uint 8, 16, 32, 64
        (0xD0, "bhiq"),  # int 8, 16, 32, 64
        (0xD9, "BHI"),  # str 8, 16, 32
        (0xDC, "HI"),  # array 16, 32
        (0xDE, "HI"),  # map 16, 32
    )
    for offset, letter in enumerate(letters)
}
"""The format of the number that follows each type byte: the value of a float or an integer, otherwise a length."""


class Malformed(ValueError):
    """The input violates the protocol. The start of the next object is unknown, so the connection must be closed."""


class _Container:
    """An array or a map whose items are still arriving. A map's `items` alternate between keys and values."""

    __slots__ = ("items", "size", "is_map")

    def __init__(self, size: int, is_map: bool) -> None:
        self.items: list[object] = []
        self.size = size  # the length of `items` when the container is complete
        self.is_map = is_map

    def value(self) -> object:
        """Return the complete container as a list or a dict. Raises Malformed if a key is not hashable."""
        if not self.is_map:
            return self.items
        try:
            return dict(zip(self.items[::2], self.items[1::2], strict=True))
        except TypeError:
            raise Malformed("an array or a map as a key") from None


class Unpacker:
    """Decodes a stream of MessagePack objects: `feed` it bytes, then iterate over the objects that are complete.

    `text` converts the bytes of each string into the value to return. `elements_max` limits the array items and map
    entries in one object. Extension types are not supported.
    """

    def __init__(self, text: Callable[[bytes], object], elements_max: int = ELEMENTS_MAX) -> None:
        self._convert_string = text
        self.elements_max = elements_max
        self.waiting = bytearray()  # the received bytes, from the start of the next object
        self._position = 0  # how many of those bytes have been decoded
        self.elements = 0  # how many elements the containers of that object have announced
        self._open_containers: list[_Container] = []  # innermost last

    def feed(self, data: bytes) -> None:
        """Append received bytes to the input."""
        self.waiting += data

    def __iter__(self) -> Unpacker:
        return self

    def __next__(self) -> object:
        """Return the next object. Raises StopIteration if it is still incomplete, and Malformed if it is invalid."""
        while True:
            value = self._read_token()
            if type(value) is _Container:
                self._open_containers.append(value)
                container = value
            elif self._open_containers:
                container = self._open_containers[-1]
                container.items.append(value)
            else:
                return self._finish_object(value)
            while len(container.items) == container.size:
                value = self._open_containers.pop().value()
                if not self._open_containers:
                    return self._finish_object(value)
                container = self._open_containers[-1]
                container.items.append(value)

    def _finish_object(self, value: object) -> object:
        """Discard the input of the completed top-level object `value`, and return that object."""
        del self.waiting[: self._position]
        self._position = self.elements = 0
        return value

    def _read_token(self) -> object:
        """Consume and return one scalar, or the header of an array or a map as an empty `_Container`.

        Raises StopIteration, without consuming anything, if the token has not arrived in full.
        """
        if self._position == len(self.waiting):
            raise StopIteration
        code = self.waiting[self._position]
        position = self._position + 1
        if 0xA0 <= code < 0xC0:  # fixstr comes first because most values are short strings
            return self._convert_string(self._read_bytes(position, code - 0xA0))
        if code < 0x80 or code >= 0xE0 or code in _CONSTANTS:  # fixint, negative fixint, nil or a boolean
            self._position = position
            return _CONSTANTS.get(code, code if code < 0x80 else code - 256)
        number = code & 0x0F  # the length of a fixmap or fixarray
        if code > 0xC0:
            if code not in _NUMBERS:
                raise Malformed(f"not a msgpack type: {code:#04x}")
            number_format = _NUMBERS[code]
            if position + number_format.size > len(self.waiting):
                raise StopIteration
            (number,) = number_format.unpack_from(self.waiting, position)
            position += number_format.size
        if 0xC4 <= code <= 0xC6:  # bin
            return self._read_bytes(position, number)
        if 0xD9 <= code <= 0xDB:  # str
            return self._convert_string(self._read_bytes(position, number))
        self._position = position
        if 0xCA <= code <= 0xD3:  # a float or an integer
            return number
        return self._new_container(number, is_map=code < 0x90 or code >= 0xDE)

    def _read_bytes(self, start: int, size: int) -> bytes:
        """Consume and return `size` bytes at offset `start`. Raises StopIteration if they have not all arrived."""
        end = start + size
        if end > len(self.waiting):
            raise StopIteration
        self._position = end
        return bytes(self.waiting[start:end])

    def _new_container(self, count: int, is_map: bool) -> _Container:
        """Return an empty container for `count` items or entries. Raises Malformed if it would exceed a limit."""
        self.elements += count
        if self.elements > self.elements_max:
            raise Malformed("too many elements")
        if len(self._open_containers) == DEPTH_MAX:
            raise Malformed("nested too deeply")
        return _Container(2 * count if is_map else count, is_map)
