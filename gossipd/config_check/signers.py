"""The part of `gossipd --check` that examines the files which handlers name in `signers`."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterable, Iterator

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.user import ROOT_UID
from gossipd.daemon.handlers.service.lookup import verify_owner
from gossipd.daemon.handlers.signatures.claim import CannotVerify, find_ssh_keygen
from gossipd.daemon.handlers.signatures.revocations import read_revocations, revocations_path
from gossipd.daemon.handlers.signatures.signers_file import TWO_KEYS, read_signers
from gossipd.errors import ConfigError

IGNORED_LINES_SHOWN_MAX = 5
"""The number of lines reported for one file. A file in the wrong format would have many."""


class SignersCheck:
    """The findings about the handlers' signers. Create it before giving up root, who may be the only one to read them.

    `warnings` say what is wrong, and `skipped` names the files that this user cannot examine.
    """

    def __init__(self, handlers: Iterable[Handler], for_service: bool) -> None:
        """`for_service` is True if the handlers are those of the packaged service, which trusts only root's files."""
        self.warnings: list[str] = []
        self.skipped: list[str] = []
        paths = dict.fromkeys(handler.signers for handler in handlers if handler.signers)
        if paths:
            try:
                find_ssh_keygen()
            except CannotVerify as error:
                self.warnings.append(f"handlers with signers will not run: {error.reason}")
        for path in paths:
            if "/authorized_keys" in path + os.path.realpath(path):
                self.warnings.append(
                    f"signers {path}: sshd's restrictions, such as revoked keys and PermitRootLogin, do not apply to "
                    "signed commands; list the keys in a file of their own, such as /etc/gossipd/signers"
                )
            self._examine(path, _file_warnings, for_service)
            if list_path := revocations_path(path):
                self._examine(list_path, _revocation_warnings, for_service)

    def _examine(self, path: str, find_warnings: Callable[[str, bool], Iterator[str]], for_service: bool) -> None:
        if for_service and _is_closed(path):
            self.skipped.append(f"signers {path}: only root can read it; run: sudo gossipd --check")
        else:
            self.warnings += (f"signers {text}" for text in find_warnings(path, for_service))


def _is_closed(path: str) -> bool:
    """Return True if permissions keep this user from reading the file, or from seeing whether it exists."""
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, PermissionError)
    return not os.access(path, os.R_OK)


def _file_warnings(path: str, for_service: bool) -> Iterator[str]:
    """Yield what keeps the file, or some of its lines, from counting. Each text begins with the path."""
    try:
        file = read_signers(path)
    except ConfigError as error:
        yield f"{error}; its handlers will not run"
        return
    yield from _owner_warnings(path, for_service)
    for number, reason in [*file.ignored_lines.items()][:IGNORED_LINES_SHOWN_MAX]:
        subject = "a part of the line" if reason == TWO_KEYS else "the line"
        yield f"{path}:{number}: {subject} does not count, because it {reason}"
    if len(file.ignored_lines) > IGNORED_LINES_SHOWN_MAX:
        yield f"{path}: further lines that do not count: {len(file.ignored_lines) - IGNORED_LINES_SHOWN_MAX}"
    if not file.signers and not file.authorities:
        yield f"{path}: has no usable key; its handlers will not run"


def _revocation_warnings(path: str, for_service: bool) -> Iterator[str]:
    """Yield what is wrong with a revocation list. Each text begins with the path."""
    warnings: list[str] = []
    try:
        read_revocations(path, find_ssh_keygen(), warnings.append)
    except ConfigError as error:
        yield f"{error}; its handlers will not run"
    except CannotVerify:
        pass  # There is a warning about ssh-keygen already.
    else:
        yield from warnings
        yield from _owner_warnings(path, for_service)


def _owner_warnings(path: str, for_service: bool) -> Iterator[str]:
    if for_service or os.getuid() == ROOT_UID:
        try:
            verify_owner(path)
        except ConfigError as error:
            yield f"{path}: gossipd-handlers.service will not use it: {error}"
    elif os.stat(path).st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        yield f"{path}: other users can change who may sign; run: chmod go-w {path}"
