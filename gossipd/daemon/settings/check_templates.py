"""The part of `gossipd --check` that compiles the handlers' templates. A running daemon never loads this module."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.user import HandlerError, User
from gossipd.render.validation import TemplateFindings, validate_templates


class HandlerTemplates(TemplateFindings):
    """The findings for several handlers. Each appears once, even if the handlers share a template."""

    def __init__(self, directory: str) -> None:
        """The handlers' scripts start in `directory`."""
        super().__init__()
        self._directory = directory

    def check(self, handlers: Iterable[Handler]) -> None:
        """Compile the templates of these handlers, and add the results."""
        for script, user in dict.fromkeys((handler.script, handler.user) for handler in handlers):
            found = validate_templates(script, self._directory)
            _add_new(self.compiled, found.compiled)
            _add_new(self.errors, found.errors)
            _add_new(self.warnings, [*found.warnings, *_permission_warnings(found.compiled, user)])
            _add_new(self.skipped, found.skipped)


def _permission_warnings(paths: list[str], user: str) -> list[str]:
    """Return a warning for each file whose mode keeps out `user`, which is "" for the user of this process."""
    if user:
        with suppress(HandlerError, OSError):  # An unknown user has a warning of its own.
            account = User(user)
            unreadable = [path for path in paths if not account.may_read(os.stat(path))]
            return [
                f"template {path}: its mode does not let the handler's user, {user}, read it" for path in unreadable
            ]
    return []


def _add_new(known: list[str], found: list[str]) -> None:
    known += [entry for entry in dict.fromkeys(found) if entry not in known]
