"""Pings an agent every few milliseconds, by UDP and TCP, and counts what is lost or refused."""

from __future__ import annotations

import errno
import socket
import struct
import threading
import time
from typing import Self

from tests.support.processes import GOSSIP_PORT, Place

UDP_PAUSE_S = 0.005
TCP_PAUSE_S = 0.02
# How long to wait for missing acks after the last ping.
LAST_ACK_S = 10.0
SO_RCVBUFFORCE = 33  # socket(7), needs root
RECEIVE_BUFFER_BYTES = 4 << 20
_SEQ = b"SeqNo"


class Pings:
    """Pings `host` from the namespace `place` while the context is open."""

    def __init__(self, host: str, place: Place) -> None:
        with place():
            self._udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._host = host
        self._place = place
        self._udp.connect((host, GOSSIP_PORT))
        self._udp.settimeout(0.1)
        # After a restart, the acks of all pings that queued up meanwhile arrive at once.
        self._udp.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
        self._end = threading.Event()
        # These two map sequence numbers to monotonic times.
        self.sent: dict[int, float] = {}
        self.acked: dict[int, float] = {}
        # One entry for each socket error, such as "TCP ECONNREFUSED".
        self.refused: list[str] = []
        self._threads = [threading.Thread(target=work) for work in (self._send, self._receive, self._connect)]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._end.set()
        for thread in self._threads:
            thread.join()
        self._udp.close()

    @property
    def lost(self) -> int:
        """The number of UDP pings without an ack."""
        return len(self.sent.keys() - self.acked.keys())

    def summary(self) -> str:
        times = sorted(self.acked.values())
        silence = max((later - at for at, later in zip(times, times[1:], strict=False)), default=0.0)
        return f"pings sent={len(self.sent)} lost={self.lost} refused={self.refused} longest silence={silence:.2f} s"

    def _send(self) -> None:
        # MessagePack encodes numbers of this size in four bytes, which is all that `_receive` parses.
        seq = 1 << 20
        while not self._end.wait(UDP_PAUSE_S):
            seq += 1
            self.sent[seq] = time.monotonic()
            try:
                self._udp.send(b"\0\x82\xa5SeqNo\xce" + struct.pack(">I", seq) + b"\xa4Node\xa0")
            except OSError as error:
                self.refused.append(f"UDP {errno.errorcode[error.errno or 0]}")

    def _receive(self) -> None:
        """Record acks until the context closes, and for up to LAST_ACK_S after the last ping if some are missing."""
        while not self._end.is_set() or (self.lost and time.monotonic() < max(self.sent.values()) + LAST_ACK_S):
            try:
                data = self._udp.recv(65536)
            except TimeoutError:
                continue
            except OSError as error:
                self.refused.append(f"UDP {errno.errorcode[error.errno or 0]}")
                continue
            for part in data.split(_SEQ)[1:]:  # One packet may hold several acks.
                if part[0] == 0xCE:
                    self.acked.setdefault(struct.unpack(">I", part[1:5])[0], time.monotonic())

    def _connect(self) -> None:
        with self._place():
            while not self._end.wait(TCP_PAUSE_S):
                try:
                    socket.create_connection((self._host, GOSSIP_PORT), timeout=5).close()
                except OSError as error:
                    self.refused.append(f"TCP {errno.errorcode.get(error.errno or 0, str(error))}")
