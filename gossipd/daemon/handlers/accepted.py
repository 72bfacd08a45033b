"""The handlers that were in root's files when the daemon last accepted its settings.

They stay in force while the files have a mistake: the daemon then refuses to reload, and goes on asking for them. The
service reads them from the files itself, so the daemon cannot add one.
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
from gossipd.daemon.handlers.lookup import check_owner, choose, find_handler, read_handlers
from gossipd.daemon.handlers.protocol import Request
from gossipd.daemon.handlers.user import HandlerError, User
from gossipd.daemon.state.files import replace_file
from gossipd.daemon.validation import permissions_in, validate
from gossipd.errors import ConfigError

log = logging.getLogger("gossipd.handlers")


class AcceptedHandlers:
    def __init__(self, paths: Sequence[str], record: str) -> None:
        """`paths`: the settings. `record`: the file that keeps the handlers, as the service ends when it is idle."""
        self._paths, self._record = paths, record
        self._handlers = self._read_record()

    def accept(self) -> None:
        """The daemon has accepted the settings files as they are now."""
        handlers, skipped = read_handlers(self._paths)
        if skipped and self._handlers and self._reload_would_fail(os.getuid()):
            return  # they have got a mistake since
        self._handlers = handlers
        text = json.dumps([asdict(handler) for handler in self._handlers], ensure_ascii=False)
        try:
            replace_file(self._record, text.encode(), 0o600, keep_mode=False)
        except OSError as error:
            log.warning(
                "cannot write %s: %s; a mistake in a settings file would disable its handlers",
                self._record,
                error.strerror,
            )

    def find(self, request: Request, uid: int) -> Handler:
        """The handler for a request of the daemon with this user. Raises HandlerError if there is none."""
        accepted = choose(self._handlers, request)
        try:
            current = find_handler(self._paths, request)
        except HandlerError:
            if accepted and self._reload_would_fail(uid):
                return accepted
            raise
        return accepted if accepted and accepted != current and self._reload_would_fail(uid) else current

    def _reload_would_fail(self, uid: int) -> bool:
        """The service finds this out itself: a daemon that was taken over must not keep a handler that root removed."""
        try:
            config = load(self._paths)
            validate(config)
            permissions_in(config)
            user = User(uid)
            return not all(user.may_read(os.stat(name)) for path in self._paths for name in config_files(path))
        except (ConfigError, OSError):
            return True

    def _read_record(self) -> list[Handler]:
        try:
            with suppress(MissingFile):
                records = read_json(self._record)
                check_owner(self._record)
                return [Handler(**{**fields, "filters": tuple(map(tuple, fields["filters"]))}) for fields in records]
        except (ConfigError, LookupError, TypeError) as error:
            log.warning("the last accepted handlers are not used error=%r", str(error))
        return []
