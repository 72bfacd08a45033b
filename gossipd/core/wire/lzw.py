"""LZW compression in the variant of Go's compress/lzw that memberlist uses: LSB first, with 8-bit literals.

It is written by hand because Python's standard library has no LZW, and peers need exactly this variant.

The data is a sequence of codes. Codes below 256 stand for single bytes. Each code in the data also defines the next
free code, as its own string plus the first byte of the following string. Codes start 9 bits wide, and grow to 12 bits
as the table fills.
"""

from __future__ import annotations

from array import array

from gossipd.core.wire.reasons import BAD_LZW, TOO_LARGE
from gossipd.errors import WireError

_CLEAR = 256  # the code that resets the table
_EOF = 257  # the code that ends the data
_FIRST = 258  # the first code that stands for more than one byte
_WIDTH_MIN = 9  # bits per code after a reset
_WIDTH_MAX = 12
_LAST = 4095  # the encoder resets the table when it reaches this code, but the decoder also accepts it as an entry
_CODES_PER_STEP = 4096  # how many codes `decompress` decodes at a time
_STEP_BYTES_MAX = 256 * 1024  # a step also ends after this much output, because one code may stand for 4 KB


def compress(plain: bytes) -> bytes:
    """Compress `plain` to exactly the bytes that Go produces. This runs at about 8 MB/s."""
    table: dict[int, int] = {}  # (code of a string << 8 | next byte) -> code of the longer string
    out = bytearray()
    pending = _CLEAR  # the bits that are not in `out` yet, oldest at the bottom
    pending_bits = _WIDTH_MIN
    width = _WIDTH_MIN
    highest_code = _EOF  # the highest code in use
    code = -1  # the code of the longest match so far; -1 before the first byte
    for byte in plain:
        if code < 0:
            code = byte
            continue
        key = code << 8 | byte
        known = table.get(key)
        if known is not None:
            code = known
            continue
        pending |= code << pending_bits
        pending_bits += width
        code = byte
        highest_code += 1
        if highest_code == 1 << width:
            width += 1
        if highest_code == _LAST:
            pending |= _CLEAR << pending_bits
            pending_bits += width
            width = _WIDTH_MIN
            highest_code = _EOF
            table = {}
        else:
            table[key] = highest_code
        if pending_bits >= 32:
            out += (pending & 0xFFFFFFFF).to_bytes(4, "little")
            pending >>= 32
            pending_bits -= 32
    if code >= 0:
        pending |= code << pending_bits
        pending_bits += width
        highest_code += 1
        if highest_code == 1 << width:
            width += 1
        if highest_code == _LAST:
            pending |= _CLEAR << pending_bits
            pending_bits += width
            width = _WIDTH_MIN
    pending |= _EOF << pending_bits
    pending_bits += width
    return bytes(out + pending.to_bytes((pending_bits + 7) // 8, "little"))


def decompress(data: bytes, limit: int) -> bytes:
    """Decompress `data`. Raises WireError if it is invalid, or if the result is empty or exceeds `limit` bytes."""
    decompressor = Decompressor(data, limit)
    while not decompressor.done:
        decompressor.step(_CODES_PER_STEP)
    return bytes(decompressor.plain)


class Decompressor:
    """Decompresses `data` in steps, for callers that must not block for long.

    Call `step` until `done` is true. The output is then in `plain`, and is at most `limit` bytes long.

    The table stores only the offset in the output at which each string begins. A code stands for the string that was
    written there plus the first byte of the next one. Copies of the strings would take up to 8 MB, and would fragment
    the heap.
    """

    __slots__ = ("_bits", "_data", "_limit", "_position", "_starts", "_value", "_width", "done", "plain")

    def __init__(self, data: bytes, limit: int) -> None:
        self.plain = bytearray()
        self.done = False  # the end code has been read; any data after it is ignored
        self._data = data
        self._limit = limit
        self._position = 0  # the offset of the next byte to read
        self._value = 0  # the bits that have been read but not decoded, oldest at the bottom
        self._bits = 0  # how many of them there are
        self._width = _WIDTH_MIN
        self._starts = array("L")  # the offset of each string since the last reset, until the table is full

    def step(self, codes: int) -> None:
        """Decode up to `codes` codes into `plain`, stopping early after about 256 KB of output. Raises WireError."""
        try:
            self._decode_codes(codes)
        except IndexError:
            raise WireError(BAD_LZW, "a code out of nowhere") from None
        if len(self.plain) > self._limit:
            raise WireError(TOO_LARGE, f"expands to more than {self._limit} bytes")
        if self.done and not self.plain:
            raise WireError(BAD_LZW, "an empty stream")

    def _decode_codes(self, codes: int) -> None:
        """Do the work of `step`. Raises IndexError for a code that has not been defined yet."""
        # The loop works on local variables, which are faster than attributes.
        data = self._data
        position = self._position
        value = self._value
        bits = self._bits
        plain = self.plain
        starts = self._starts
        width = self._width
        stop = min(self._limit, len(plain) + _STEP_BYTES_MAX)
        mask = (1 << width) - 1
        for _ in range(codes):
            start = len(plain)
            if start > stop:
                break
            if bits < width:
                chunk = data[position : position + 4]
                value |= int.from_bytes(chunk, "little") << bits
                position += 4
                bits += 8 * len(chunk)
                if bits < width:
                    raise WireError(BAD_LZW, "ends without its end code")
            code = value & mask
            value >>= width
            bits -= width
            if code < _CLEAR:
                plain.append(code)
            elif code > _EOF:
                index = code - _FIRST
                if index + 1 == len(starts):
                    # The code is used as soon as it is defined: it is the previous string plus its own first byte.
                    string = plain[starts[index] : start]
                    plain += string
                    plain.append(string[0])
                else:
                    plain += plain[starts[index] : starts[index + 1] + 1]
            elif code == _CLEAR:
                del starts[:]
                width = _WIDTH_MIN
                mask = (1 << width) - 1
                continue
            else:
                self.done = True
                break
            if len(starts) <= _LAST - _EOF:
                starts.append(start)
                if len(starts) + _EOF > mask and width < _WIDTH_MAX:
                    width += 1
                    mask = (1 << width) - 1
        self._position = position
        self._value = value
        self._bits = bits
        self._width = width
