"""Starts gossipd's handler service whenever its socket has a connection, as systemd does."""

from __future__ import annotations

import select
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import Self

from tests.bench.consul.cluster import PATH
from tests.support.netns import Namespace
from tests.support.processes import ROOT, WAIT_S, die_with_parent

POLL_S = 0.2  # The thread notices within this time that it should end.


class HandlerService:
    """Listens while it is used as a context manager. Its socket and its state are beside the settings file `config`."""

    def __init__(self, machine: Namespace, config: Path, log: Path) -> None:
        self.socket = config.with_suffix(".sock")
        self.process: subprocess.Popen[bytes] | None = None
        self._machine = machine
        self._log = log
        environment = PATH, f"STATE_DIRECTORY={config.with_suffix('.handlers')}"
        program = ROOT / "packaging/bin/gossipd-handlers"
        self._argv = ["env", "-i", *environment, sys.executable, "-I", str(program), str(config)]
        self._listener = socket.socket(socket.AF_UNIX)
        self._is_closing = False
        self._thread = threading.Thread(target=self._activate, daemon=True)

    def __enter__(self) -> Self:
        self._listener.bind(str(self.socket))
        self._listener.listen()
        self._thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._is_closing = True
        self.stop()
        self._thread.join(WAIT_S)
        self._listener.close()

    def stop(self) -> None:
        """End the service if it is running. The next request starts it again."""
        if process := self.process:
            process.terminate()
            process.wait(WAIT_S)

    def _activate(self) -> None:
        while not self._is_closing:
            if select.select([self._listener], [], [], POLL_S)[0]:
                with self._log.open("ab") as log, self._machine.inside():
                    self.process = subprocess.Popen(
                        self._argv, stdin=self._listener.fileno(), stdout=log, stderr=log, preexec_fn=die_with_parent
                    )
                if self._is_closing:
                    self.process.kill()
                self.process.wait()
