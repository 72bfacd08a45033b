"""A link with a fixed delay, made of two tap devices and a thread. It works on kernels that lack netem."""

from __future__ import annotations

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque
from contextlib import suppress

_TUNSETIFF = 0x400454CA
_IFF_TAP = 0x0002
_IFF_NO_PI = 0x1000
FRAME_BYTES_MAX = 65536
POLL_S = 0.2  # The thread notices `close` within this time.


class DelayLine:
    """Two interfaces in the current namespace. A frame that is sent to one comes out of the other `delay_s` later."""

    def __init__(self, one: str, other: str, delay_s: float) -> None:
        self._delay_s = delay_s
        first, second = _open_tap(one), _open_tap(other)
        self._other_end = {first: second, second: first}
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._forward, daemon=True)
        self._thread.start()

    def _forward(self) -> None:
        in_flight: deque[tuple[float, int, bytes]] = deque()
        while not self._closed.is_set():
            timeout_s = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else POLL_S
            readable, _, _ = select.select(list(self._other_end), [], [], timeout_s)
            for tap in readable:
                frame = os.read(tap, FRAME_BYTES_MAX)
                in_flight.append((time.monotonic() + self._delay_s, self._other_end[tap], frame))
            while in_flight and in_flight[0][0] <= time.monotonic():
                _, tap, frame = in_flight.popleft()
                with suppress(OSError):  # The interface may not be up yet.
                    os.write(tap, frame)

    def close(self) -> None:
        """Remove both interfaces, and discard the frames that are in flight."""
        self._closed.set()
        self._thread.join()
        for tap in self._other_end:
            os.close(tap)


def _open_tap(name: str) -> int:
    """Create a tap device in the current namespace. It exists until the returned descriptor is closed."""
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC)
    fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TAP | _IFF_NO_PI))
    return tap
