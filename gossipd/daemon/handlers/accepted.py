"""Remembers the handlers that were in root's settings files when the daemon last accepted its settings.

While the files contain an error, the daemon refuses to reload and keeps requesting its previous handlers, so the
handler service must keep allowing them. The service reads the handlers from the files itself, so the daemon cannot add
one.
"""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict

from gossipd.config.handlers import Handler
from gossipd.config.loader import config_files, load
from gossipd.config.source import MissingFile, read_json
from gossipd.daemon.handlers.lookup import check_owner, choose_handler, find_handler, read_handlers
from gossipd.daemon.handlers.protocol import Request
from gossipd.daemon.handlers.user import HandlerError, User
from gossipd.daemon.state.files import replace_file
from gossipd.daemon.validation import resolve_permissions, validate
from gossipd.errors import ConfigError

log = logging.getLogger("gossipd.handlers")


class AcceptedHandlers:
    """Finds a request's handler in the settings files or, while those are invalid, among the last accepted handlers."""

    def __init__(self, paths: Sequence[str], record_path: str) -> None:
        """`paths` are the settings files and directories.

        The accepted handlers are stored in the file `record_path`, because the service exits when it is idle.
        """
        self._paths = paths
        self._record_path = record_path
        self._handlers = self._read_record()

    def accept(self) -> None:
        """Record the handlers that are in the settings files now, because the daemon has accepted those files."""
        handlers, skipped = read_handlers(self._paths)
        if skipped and self._handlers and self._reload_would_fail(os.getuid()):
            return  # The files have become invalid since the daemon read them.
        self._handlers = handlers
        text = json.dumps([asdict(handler) for handler in self._handlers], ensure_ascii=False)
        try:
            replace_file(self._record_path, text.encode(), 0o600, keep_mode=False)
        except OSError as error:
            log.warning(
                "cannot write %s: %s; if a settings file becomes invalid, its handlers will stop running",
                self._record_path,
                error.strerror,
            )

    def find(self, request: Request, uid: int) -> Handler:
        """Return the handler for a request from a daemon that runs as `uid`. Raises HandlerError if there is none."""
        accepted = choose_handler(self._handlers, request)
        try:
            current = find_handler(self._paths, request)
        except HandlerError:
            if accepted and self._reload_would_fail(uid):
                return accepted
            raise
        if accepted and accepted != current and self._reload_would_fail(uid):
            return accepted
        return current

    def _reload_would_fail(self, uid: int) -> bool:
        """Return True if the settings files are invalid, or unreadable for a daemon that runs as `uid`.

        The service does not ask the daemon, because a compromised daemon could then keep a handler that root has
        removed.
        """
        try:
            config = load(self._paths)
            validate(config)
            resolve_permissions(config)
            user = User(uid)
            return not all(user.may_read(os.stat(name)) for path in self._paths for name in config_files(path))
        except (ConfigError, OSError):
            return True

    def _read_record(self) -> list[Handler]:
        """Return the stored handlers, or [] if their file is missing, invalid or writable by users other than root."""
        try:
            with suppress(MissingFile):
                records = read_json(self._record_path)
                check_owner(self._record_path)
                return [Handler(**{**fields, "filters": tuple(map(tuple, fields["filters"]))}) for fields in records]
        except (ConfigError, LookupError, TypeError) as error:
            log.warning("ignoring the record of the last accepted handlers error=%r", str(error))
        return []
