"""Runs the command of a [[check]]. Its standard error is kept apart, because an error message may quote a password."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import replace

from gossipd.daemon.handlers.launch.process import READ_BYTES, ProcessResult, ScriptProcess
from gossipd.daemon.handlers.launch.user import User

NAME_VARIABLE = b"SERF_CHECK_NAME"
ERRORS_MARK = b"\0"  # In the result, this separates the start of the standard output from the end of the errors.
ERRORS_BYTES_MAX = 1000
STDOUT_BYTES_MAX = 64 << 10  # check_disk needs this much for about 200 mounts.
CHECK_OUTPUT_BYTES_MAX = STDOUT_BYTES_MAX + len(ERRORS_MARK) + ERRORS_BYTES_MAX


class PlugInProcess:
    def __init__(self, script: str, environment: Mapping[bytes, bytes], user: User | None) -> None:
        """Start the command. Raises what `ScriptProcess` does."""
        self._stdout = self._errors = b""
        self._errors_fd, write_fd = os.pipe2(os.O_CLOEXEC)
        try:
            if user and user.command_prefix():  # Otherwise the user could not open /dev/stderr.
                os.fchown(write_fd, user.uid, -1)
            os.set_blocking(self._errors_fd, False)
            self._process = ScriptProcess(script, environment, b"", errors=write_fd, user=user, on_output=self._keep)
            self._process.watch(self._errors_fd, self._read_errors)
        except BaseException:
            os.close(self._errors_fd)
            raise
        finally:
            os.close(write_fd)

    async def finish(self, timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
        try:
            result = await self._process.finish(timeout_s, on_near_timeout)
            self._read_errors()
        finally:
            os.close(self._errors_fd)
        stdout = self._stdout
        if len(stdout) > STDOUT_BYTES_MAX:  # A part of a line would have other words than the line.
            stdout = stdout[:STDOUT_BYTES_MAX].rpartition(b"\n")[0] or stdout[:STDOUT_BYTES_MAX]
        return replace(result, output=stdout + ERRORS_MARK + self._errors, left_out=0)

    async def _keep(self, data: bytes) -> None:
        if len(self._stdout) <= STDOUT_BYTES_MAX:
            self._stdout += data

    def _read_errors(self) -> bool:
        """Read what is waiting, and return False at the end of the stream."""
        try:
            data = os.read(self._errors_fd, READ_BYTES)
        except BlockingIOError:
            return True
        self._errors = (self._errors + data.replace(ERRORS_MARK, b""))[-ERRORS_BYTES_MAX:]
        return bool(data)
