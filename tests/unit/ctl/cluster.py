"""A stand-in for a daemon whose members have long outputs. It serves any number of connections at once."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgpack

from gossipd.core.serf.blobs.outputs import OUTPUTS_BYTES_MAX, OUTPUTS_MAX

MIB = 1 << 20
PACKET_BYTES = 800  # how much of an output, less the length of the member's name, is sent with the result
WAIT_S = 20.0  # only prevents a hang


class FakeCluster:
    """Answers each query with the `steps` of the members that it selects, and `outputs` with what they keep."""

    def __init__(self, path: Path) -> None:
        self.path = str(path)
        self.steps: list[dict[str, Any] | Callable[[], object]] = []  # records to send, and functions to call
        self.calls: list[list[str]] = []  # the members of each `outputs` request
        self.queries = 0
        # Is called for each fetch, and may block. It returns why the fetch fails, or raises ConnectionError to hang up.
        self.on_fetch: Callable[[str], str | None] = lambda name: None
        self.outputs_error = ""
        self._kept: dict[str, Callable[[], bytes]] = {}
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.path)
        self._listener.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def stop(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def add(self, name: str, output: bytes | Callable[[], bytes], kept_max: int = MIB, **fields: object) -> None:
        """Add a member that prints `output` and keeps `kept_max` bytes of it. `fields` go in its result."""
        make = output if callable(output) else lambda: output
        whole = make()
        end = whole[-(PACKET_BYTES - len(name)) :]
        record = {"Type": "result", "From": name, "Payload": end or None, "LeftOut": len(whole) - len(end)}
        if record["LeftOut"] and kept_max:
            kept = whole[-kept_max:]
            record["Reference"] = f"{len(kept):08x}{sha256(kept).hexdigest()}"
            self._kept[name] = lambda: make()[-kept_max:]
        self.steps.append({**record, "Status": 0, "ScriptS": 0.1, "LTime": 1, "ID": 1, **fields})

    @property
    def fetched(self) -> list[str]:
        return sorted(name for call in self.calls for name in call)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, suppress(ConnectionError), connection.makefile("rb", buffering=0) as file:
            requests = msgpack.Unpacker(file, unicode_errors="surrogateescape")
            for header in requests:
                request = {} if header["Command"] == "stats" else next(requests)
                for body in self._replies(header["Command"], request):
                    error = self.outputs_error if header["Command"] == "outputs" else ""
                    data = msgpack.packb({"Seq": header["Seq"], "Error": error})
                    if body is not None and not error:
                        data += msgpack.packb(body, unicode_errors="surrogateescape")
                    connection.sendall(data)

    def _replies(self, command: str, request: dict[str, Any]) -> Iterator[dict[str, Any] | None]:
        """Yield the body of each reply or record, or None for a header without one."""
        if command == "members-filtered":
            names = dict.fromkeys(step["From"] for step in self.steps if isinstance(step, dict))
            yield {"Members": [{"Name": name, "Status": "alive"} for name in names]}
        elif command == "stats":
            yield {"agent": {"name": "local"}, "gossipd": {}}
        elif command == "rolling":
            yield {"Runs": []}
        elif command == "outputs":
            self.calls.append(request["Nodes"])
            assert len(request["Nodes"]) <= OUTPUTS_MAX
            assert sum(int(reference[:8], 16) for reference in request["References"]) <= OUTPUTS_BYTES_MAX
            yield {"Outputs": [self._fetch(name) for name in request["Nodes"]]}
        elif command == "query":
            self.queries += 1
            yield None
            for step in self.steps:
                if callable(step):
                    step()
                elif not request["FilterNodes"] or step["From"] in request["FilterNodes"]:
                    yield step
            yield {"Type": "done", "Silent": []}
        else:
            yield None

    def _fetch(self, name: str) -> tuple[bytes | None, str]:
        failure = self.on_fetch(name)
        return (None, failure) if failure else (self._kept[name](), "")


def long_text(label: object, size: int = 5000) -> bytes:
    """Return `size` bytes of text whose first line is `label`. The end is the same for all labels."""
    start = f"{label}\n".encode()
    return start + (b"a line of the output\n" * (size // 21 + 1))[len(start) - size :]
