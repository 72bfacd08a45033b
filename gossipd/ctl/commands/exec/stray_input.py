"""Notices data on the standard input of `gossipctl exec` that the command would not get. It consumes none of it.

Input is meant for the command if a shell has redirected or piped it to this process alone. It is merely inherited if
the parent has it open for reading too, as a script or a loop does, or if the parent is no shell, as with git, cron and
sshd. /proc shows both. Commands such as sudo and timeout do not count as the parent. A file whose offset is not 0
belongs to a `while read` loop.
"""

from __future__ import annotations

import fcntl
import os
import re
import select
import stat
import sys
import termios
from contextlib import suppress
from enum import Enum, auto

from gossipd.ctl.text.progress import Progress
from gossipd.model.commands.shell import SHELLS

PIPELINE_WAIT_S = 5.0  # how long the previous command of a pipeline gets for its first byte
CALLER_WAIT_S = 0.2  # the same for a calling program, which writes at once if it writes at all
IDLE_PROGRAMS = re.compile(r"(\S*/)?(sleep|tail -f /dev/null) ")  # how a shell script keeps a pipe open
ANCESTORS_MAX = 32  # how many processes above this one are examined


class StrayInput(Enum):
    """Whether standard input has data that is meant for the command."""

    NONE = auto()  # It is a terminal, or has ended.
    UNLIKELY = auto()  # It is the rest of a loop's file, or an empty pipe that the caller has left open.
    POSSIBLE = auto()
    CERTAIN = auto()


def find_stray_input() -> StrayInput:
    """Examine standard input. This waits up to PIPELINE_WAIT_S if it is an empty pipe."""
    try:
        descriptor = sys.stdin.fileno()
        mode = os.fstat(descriptor).st_mode
        if stat.S_ISREG(mode) and os.pread(descriptor, 1, offset := os.lseek(descriptor, 0, os.SEEK_CUR)):
            if offset:
                return StrayInput.UNLIKELY
            is_direct, _ = _trace_input(descriptor)
            return StrayInput.CERTAIN if is_direct else StrayInput.POSSIBLE
        if stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode):
            return _examine_pipe(descriptor)
    except (AttributeError, OSError, ValueError):
        pass  # it is closed, or not open for reading
    return StrayInput.NONE


def has_piped_data() -> bool:
    """Return True if standard input is a pipe or socket in which data is waiting."""
    try:
        is_pipe = not (sys.stdin.isatty() or sys.stdin.seekable())
        return is_pipe and any(fcntl.ioctl(sys.stdin.fileno(), termios.FIONREAD, bytes(4)))
    except (AttributeError, OSError, ValueError):
        return False


def _examine_pipe(descriptor: int) -> StrayInput:
    is_direct, is_from_caller = _trace_input(descriptor)
    is_pipeline = is_direct and not is_from_caller
    with Progress(lambda: "waiting to see whether standard input has data"):
        is_ready = select.select([descriptor], [], [], PIPELINE_WAIT_S if is_pipeline else CALLER_WAIT_S)[0]
    if has_piped_data():
        return StrayInput.CERTAIN if is_direct else StrayInput.POSSIBLE
    if is_ready:  # it has ended without data
        return StrayInput.NONE
    if is_from_caller:
        return StrayInput.UNLIKELY
    return StrayInput.CERTAIN if is_pipeline and not _is_only_held_open(descriptor) else StrayInput.POSSIBLE


def _is_only_held_open(descriptor: int) -> bool:
    """Return True if the writers of an empty pipe are IDLE_PROGRAMS. Any other program may just be slow."""
    pipe = os.readlink(f"/proc/self/fd/{descriptor}")
    writers = set()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):
            if _access_to(pipe, pid) & stat.S_IWUSR:
                writers.add(_read_proc(pid, "cmdline").replace("\0", " "))
    return bool(writers) and all(map(IDLE_PROGRAMS.match, writers))


def _trace_input(descriptor: int) -> tuple[bool, bool]:
    """Return whether a shell has given the input to this command alone, and whether a calling program writes to it."""
    is_shared = False
    with suppress(OSError):  # an ancestor belongs to another user, or is outside this container
        source = os.readlink(f"/proc/self/fd/{descriptor}")
        pid = os.getppid()
        for _ in range(ANCESTORS_MAX):
            words = _read_proc(pid, "cmdline").removesuffix("\0").split("\0")
            if words[0].startswith("sshd"):  # only root may look at its descriptors
                return False, True
            if _is_prefix_command(words):
                with suppress(PermissionError):
                    source = os.readlink(f"/proc/{pid}/fd/0")  # sudo may put a pipe of its own in between
            elif (access := _access_to(source, pid)) & stat.S_IRUSR:
                is_shared = True
            else:
                is_shell = os.path.basename(words[0]).removeprefix("-") in SHELLS
                # The other end of a socket has another name, so its holder cannot be found in this way.
                return is_shell and not is_shared, bool(access & stat.S_IWUSR) or source.startswith("socket:")
            pid = int(_read_proc(pid, "stat").rpartition(")")[2].split()[1])
    return False, False


def _is_prefix_command(words: list[str]) -> bool:
    """Return True if a command line ends with the whole of this one, as that of sudo or timeout does."""
    program, *arguments = words[-len(sys.argv) :]
    return arguments == sys.argv[1:] and os.path.basename(program) == os.path.basename(sys.argv[0])


def _access_to(source: str, pid: int) -> int:
    """Return mode bits that say whether a process has `source` open for reading and for writing. Raises OSError."""
    access = 0
    for number in os.listdir(f"/proc/{pid}/fd"):
        link = f"/proc/{pid}/fd/{number}"
        with suppress(FileNotFoundError):
            if os.readlink(link) == source:
                access |= os.lstat(link).st_mode
    return access


def _read_proc(pid: int, name: str) -> str:
    with open(f"/proc/{pid}/{name}", "rb") as file:
        return os.fsdecode(file.read())
