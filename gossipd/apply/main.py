"""The program that `gossipctl apply` sends to each member, with the modules that it imports.

It builds the future settings directory in a stage, checks it there, and then changes the real one by renames alone.
The record of a directory is replaced after its files, and the daemon reloads even if no file has changed, so a second
run completes an interrupted one.
"""

from __future__ import annotations

import fcntl
import os
import pwd
import re
import shutil
import signal
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from difflib import unified_diff
from hashlib import sha256
from pathlib import Path
from stat import S_IROTH, S_IXOTH, S_IXUSR

from gossipd.apply.access import loss_of_access
from gossipd.apply.directory import RECORDS, STAGE, SWAP, Changes, File, prepare_swap, read, stage, swap_in
from gossipd.apply.request import DIFFERS, NotApplied, Request, Tables, is_settings_file, needed_files
from gossipd.base.paths import SERVICE_USER

LOCK_WAIT_S = 30
_STOPS = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT)


def main(request: Request) -> None:
    """Carry out the request and print a report, or exit with the reason why nothing has changed."""
    for number in _STOPS:
        signal.signal(number, lambda *_: sys.exit("not applied: interrupted"))
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"not applied: another process has locked {request.root}"))
    os.umask(0o022)
    try:
        os.chdir(root := os.path.expanduser(request.root))
        signal.alarm(LOCK_WAIT_S)
        fcntl.flock(os.open(".", os.O_RDONLY), fcntl.LOCK_EX)  # `copy` and `render` take the same lock.
        signal.alarm(0)
        report = apply(request._replace(root=root))
    except NotApplied as error:
        reason, *lines = error.args
        sys.exit("\n".join([*lines, f"not applied: {reason}"]))
    except OSError as error:
        sys.exit(f"not applied: {error.filename or request.root}: {error.strerror}")
    print(*report, sep="\n")


def apply(request: Request) -> list[str]:
    """Carry out the request in the working directory, and return the lines of the report."""
    owners = {record.name: set(map(Path, record.read_text().splitlines())) for record in sorted(RECORDS.glob("*"))}
    recorded = owners.pop(request.name, set())
    sent = {Path(path): content for path, (content, _) in request.files.items()}
    if recorded and sent and recorded.isdisjoint(sent):
        raise NotApplied(
            f"the last {request.name}/ had none of these files, so it may have been another directory; "
            f"if so, rename this one, and otherwise keep an empty {min(recorded)} in it for one apply"
        )
    removed = dict.fromkeys(recorded.difference(sent, *owners.values()))
    before, after = _read_settings({}), _read_settings(dict.fromkeys(removed, b"") | sent)
    readers = needed_files(before, request.root, searches_scripts=True)
    readers |= needed_files(after, request.root, searches_scripts=True)
    wanted = removed | {Path(path): _as_installed(Path(path), *file, readers) for path, file in request.files.items()}
    changes = {path: wanted[path] for path in sorted(wanted) if wanted[path] != read(path)}
    for name, paths in owners.items():
        if shared := paths.intersection(changes):
            raise NotApplied(f"{min(shared)} also comes from {name}/; first apply {name}/ without it, even if empty")
    for path in sorted(readers.keys() & set().union(*owners.values()) - wanted.keys()):
        if (old := read(path)) and old.mode != (new := _as_installed(path, old.content, old.mode, readers)).mode:
            changes[path] = new  # These settings show that the file of another directory may have a secret.
    report = [line for path, new in changes.items() for line in _describe(request, path, new, path in readers)]
    report += _check(request, changes, before, after)
    present = set(filter(is_settings_file, Path().iterdir()))
    if local := present.difference(wanted, *owners.values(), [Path("gossipd.toml")]):
        report.append(f"not from apply: {', '.join(sorted(map(str, local)))}")
    if not request.is_dry_run:
        listing = "".join(f"{path}\n" for path in sorted(sent)).encode()
        record = File(listing, 0o644, os.geteuid(), os.getegid()) if sent else None
        return report + [line for line in _install(changes | {RECORDS / request.name: record}) if line not in report]
    if SWAP.exists():
        return [*report, "an apply was interrupted, so these files may not have been loaded", DIFFERS]
    return [*report, DIFFERS if changes else "up to date"]


def _read_settings(contents: Mapping[Path, bytes]) -> list[Tables]:
    """Parse the settings files, of which `contents` replaces some. Broken ones are left out."""
    settings: list[Tables] = []
    for path in filter(is_settings_file, sorted({*Path().iterdir(), *contents})):
        with suppress(OSError, ValueError):
            content = contents[path] if path in contents else path.read_bytes()
            settings.append(tomllib.loads(re.sub("\r\n?", "\n", content.decode("utf-8-sig"))))
    return settings


def _as_installed(path: Path, content: bytes, mode: int, readers: Mapping[Path, set[str]]) -> File:
    """Choose the permissions. A private file stays as private as it is, because a Git checkout forgets that it was."""
    if (old := read(path)) and not old.mode & S_IROTH:
        executable_by_readers = (old.mode & 0o440) >> 2 if mode & S_IXUSR else 0
        return old._replace(content=content, mode=old.mode & 0o640 | executable_by_readers)
    if path in readers and not mode & S_IXUSR and not is_settings_file(path):
        mode &= 0o640
    if not mode & S_IROTH and os.geteuid() == 0:
        user, *others = {name or SERVICE_USER for name in readers.get(path, ())} - {"root"} or [SERVICE_USER]
        if others:
            raise NotApplied(f"{path} may hold a secret, but several users read it; make it executable if it has none")
        with suppress(KeyError):
            return File(content, mode, 0, pwd.getpwnam(user).pw_gid)
    return File(content, mode if mode & S_IROTH else mode & 0o700, os.geteuid(), os.getegid())


def _describe(request: Request, path: Path, new: File | None, is_needed: bool) -> Iterator[str]:
    """Yield the CHANGE_LINE of a file, and its difference if that is wanted. Every member can read them."""
    old = read(path)
    if old and new and old.content == new.content:
        yield f"chmod {path}"
        return
    files = [file for file in (old, new) if file]
    is_public = (
        all(parent.stat().st_mode & S_IXOTH for parent in path.parents if parent.is_dir())
        and all(file.mode & S_IROTH and (file.mode & S_IXUSR or not is_needed) for file in files)
        and not any(re.search(request.secret_pattern, file.content) for file in files)
    )
    # The digest separates members whose files differ from each other. It could give a short secret away.
    digest = f" (now {sha256(old.content).hexdigest()[:8]})" if old and is_public and request.is_dry_run else ""
    yield f"{'create' if not old else 'replace' if new else 'remove'} {path}{digest}"
    if request.shows_diff and is_public and not any(b"\0" in file.content for file in files):
        texts = (file.content.decode(errors="replace").replace("\r", "^M") if file else "" for file in (old, new))
        old_lines, new_lines = (text.splitlines(keepends=True) for text in texts)
        yield from (line.removesuffix("\n") for line in [*unified_diff(old_lines, new_lines)][2:])
    elif request.shows_diff:
        yield "the difference is not shown: the file is binary, or may have a secret"


def _check(request: Request, changes: Changes, before: list[Tables], after: list[Tables]) -> list[str]:
    """Return the warnings about the future settings. Raises NotApplied if they are invalid, or end the access."""
    staged = f"{request.root}/{STAGE}" if changes else request.root
    shutil.rmtree(STAGE, ignore_errors=True)
    try:
        stage(request.root, changes)
        status, lines = _run("gossipd", "--check", "--config", staged)
        lines = [line.replace(staged, request.root) for line in lines]
        if status:
            raise NotApplied("gossipd --check has failed", *lines)
        warnings = [line for line in lines if line.startswith("warning:")]
        if reason := loss_of_access(request, before, after, staged):
            raise NotApplied(reason, *warnings)
    finally:
        shutil.rmtree(STAGE, ignore_errors=True)
    return warnings


def _install(changes: Changes) -> list[str]:
    """Rename the new files into place, and return the output of a reload. After a failure, put the old files back."""
    changes = {path: file for path, file in changes.items() if file != read(path)}
    shutil.rmtree(SWAP, ignore_errors=True)
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, SWAP, ignore_errors=True)
        prepare_swap(changes)
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOPS)  # From here on, a cancel would do more harm than the rest.
        try:
            swap_in("new", enumerate(changes))
            status, lines = _run("gossipctl", "reload")
        except OSError as error:
            status, lines = 1, [str(error)]
        if not status:
            return [line if line.startswith("warning:") else f"reload: {line}" for line in lines]
        try:
            swap_in("old", reversed([*enumerate(changes)]))
        except OSError as error:
            cleanup.pop_all()  # SWAP has the only copies of the old files.
            lines.append(f"partly applied: the previous files cannot be restored from {SWAP.absolute()}: {error}")
            sys.exit("\n".join(lines))
        with suppress(OSError):
            _run("gossipctl", "reload")
        raise NotApplied("the previous files were restored", *lines)


def _run(*command: str) -> tuple[int, list[str]]:
    """Return the exit status of a command, and the lines of its output without the name of the program."""
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd="/")
    lines = result.stdout.decode(errors="replace").splitlines()
    return result.returncode, [line.removeprefix(f"{command[0]}: ") for line in lines]
