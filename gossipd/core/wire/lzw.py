"""LZW as Go's compress/lzw writes it: least significant bit first, 8-bit literals."""

from __future__ import annotations

from array import array

from gossipd.core.wire.reasons import BAD_LZW, TOO_LARGE
from gossipd.errors import WireError

_CLEAR = 256
_EOF = 257
_FIRST = 258  # the first code that stands for more than one byte
_WIDTH_MIN = 9
_WIDTH_MAX = 12
_LAST = 4095  # the encoder clears when it gets here; the decoder may fill the table up to and with it
_CODES_PER_STEP = 4096
_STEP_BYTES_MAX = 256 * 1024  # of plaintext: one code may stand for 4 KB


def compress(plain: bytes) -> bytes:
    """The stream that the reference writes, byte for byte. About 8 MB/s."""
    table: dict[int, int] = {}
    out = bytearray()
    pending, pending_bits = _CLEAR, _WIDTH_MIN  # bits not written yet, the first at the bottom
    width, high = _WIDTH_MIN, _EOF
    code = -1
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
        high += 1
        if high == 1 << width:
            width += 1
        if high == _LAST:
            pending |= _CLEAR << pending_bits
            pending_bits += width
            width, high = _WIDTH_MIN, _EOF
            table = {}
        else:
            table[key] = high
        if pending_bits >= 32:
            out += (pending & 0xFFFFFFFF).to_bytes(4, "little")
            pending >>= 32
            pending_bits -= 32
    if code >= 0:
        pending |= code << pending_bits
        pending_bits += width
        high += 1
        if high == 1 << width:
            width += 1
        if high == _LAST:
            pending |= _CLEAR << pending_bits
            pending_bits += width
            width = _WIDTH_MIN
    pending |= _EOF << pending_bits
    pending_bits += width
    return bytes(out + pending.to_bytes((pending_bits + 7) // 8, "little"))


def decompress(data: bytes, limit: int) -> bytes:
    """The whole plaintext. Raises WireError: not such a stream, empty, or more than `limit` bytes."""
    decompressor = Decompressor(data, limit)
    while not decompressor.done:
        decompressor.step(_CODES_PER_STEP)
    return bytes(decompressor.plain)


class Decompressor:
    """Decompresses in steps, for callers that must not block for long.

    The table holds no strings, only where each begins in the plaintext: a code stands for the string that was written
    there and the first byte of the next one. Copies would take up to 8 MB, and fragment the heap.
    """

    __slots__ = ("_bits", "_data", "_limit", "_position", "_starts", "_value", "_width", "done", "plain")

    def __init__(self, data: bytes, limit: int) -> None:
        self.plain = bytearray()
        self.done = False  # EOF was read; what follows it is ignored
        self._data = data
        self._limit = limit  # bytes of plaintext
        self._position = 0  # of the next byte to read
        self._value, self._bits = 0, 0  # read but not used
        self._width = _WIDTH_MIN
        self._starts = array("L")  # of the strings since CLEAR, until the table is full

    def step(self, codes: int) -> None:
        """Add the next `codes` codes or fewer to `plain`, about 256 KB at most. Raises WireError."""
        try:
            self._run(codes)
        except IndexError:
            raise WireError(BAD_LZW, "a code out of nowhere") from None
        if len(self.plain) > self._limit:
            raise WireError(TOO_LARGE, f"expands to more than {self._limit} bytes")
        if self.done and not self.plain:
            raise WireError(BAD_LZW, "an empty stream")

    def _run(self, codes: int) -> None:
        data, position, value, bits = self._data, self._position, self._value, self._bits
        plain, starts, width = self.plain, self._starts, self._width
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
                at = code - _FIRST
                text = plain[starts[at] : start if at + 1 == len(starts) else starts[at + 1] + 1]
                plain += text
                if at + 1 == len(starts):  # it is the string before it, and then its first byte
                    plain.append(text[0])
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
        self._position, self._value, self._bits, self._width = position, value, bits, width
