"""The part of `gossipd --check` that compiles the handlers' templates. Nothing is run or rendered.

Only a template that does not compile is an error. One that is missing or unreadable is a warning, as a missing script
is, because it may be installed later.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable
from contextlib import suppress

from gossipd.config.handlers import Handler
from gossipd.config_check.render_commands import needs_expansion, render_commands
from gossipd.core.event_filters import QUERY, USER
from gossipd.ctl.cli.arguments import Arguments, UsageError, parse
from gossipd.ctl.cli.render_part import rendered_part
from gossipd.daemon.handlers.launch.user import HandlerError, User
from gossipd.model.rendering.generated_files import MARKER_ADVICE, GeneratedPart
from gossipd.render.jinja_install import jinja2_install_command

FILES_MAX = 100  # At most this many files are compiled for one template, counting those that it includes.


class HandlerTemplates:
    """The findings for several handlers. Each appears once, even if the handlers share a template."""

    def __init__(self, directory: str) -> None:
        """The handlers' scripts start in `directory`."""
        self.compiled: list[str] = []  # These are the paths of the files without errors.
        self.errors: list[str] = []
        self.warnings: list[str] = []
        self.skipped: list[str] = []  # Each entry says what could not be checked, and why.
        self._directory = directory
        self._parts: list[tuple[str, GeneratedPart]] = []  # Each comes with the script that writes it.

    def check(self, handlers: Iterable[Handler]) -> None:
        """Compile the templates of these handlers, and add the results."""
        for handler in handlers:
            is_on_request = all(kind in (USER, QUERY) for kind, _ in handler.filters)  # It may switch a file.
            for command in render_commands(handler.script, self._directory):
                arguments = self._parse(command.argv)
                if not arguments:
                    continue
                template, path = (os.path.join(command.directory, word) for word in arguments.words)
                is_part_computed = needs_expansion(path) or {"$", "`"} & set(arguments.text("marker"))
                if not (is_on_request or is_part_computed or arguments.flag("diff")):
                    self._add_part(handler.script, rendered_part(arguments, template, os.path.realpath(path)))
                if needs_expansion(template):
                    _add_new(self.skipped, f"template {arguments.words[0]}, because the shell computes its path")
                else:
                    self._compile(template, handler.script, handler.user, bool(arguments.text("service")))

    def _parse(self, argv: list[str]) -> Arguments | None:
        """Return a command's arguments, or None if it renders nothing or cannot be parsed. Record what is wrong."""
        try:
            arguments = parse(argv)
        except UsageError as error:
            if any(map(needs_expansion, argv)):
                _add_new(self.skipped, "a template, because the shell computes the arguments of gossipctl render")
            else:
                _add_new(self.warnings, f"gossipctl render: {error}")
            return None
        if arguments.name != "render" or len(arguments.words) != 2:  # With --help, any number is accepted.
            return None
        for warning in arguments.warnings + arguments.shell_warnings():
            _add_new(self.warnings, f"gossipctl render: {warning}")
        try:
            if not needs_expansion(arguments.text("service")):
                arguments.service()
        except UsageError as error:
            _add_new(self.warnings, f"gossipctl render: {error}")
        return arguments

    def _add_part(self, script: str, part: GeneratedPart) -> None:
        """Note that `script` writes this part of a file, and warn if an earlier script does too."""
        for other_script, other in self._parts:
            if other_script != script and part.clashes_with(other):
                clash = f"two handlers overwrite each other in {part.path}, from {other.source} and {part.source}"
                _add_new(self.warnings, f"{clash}: {MARKER_ADVICE}")
        self._parts.append((script, part))

    def _compile(self, path: str, script: str, user: str, has_service: bool) -> None:
        """Compile the template at `path` and every file that it includes, imports or extends by a constant name.

        `script` and `user` are the handler's. `has_service` is True if its render command has the option --service.
        """
        try:
            from gossipd.render.jinja_environment import NEEDS_SERVICE, TemplateBug
            from gossipd.render.template import Template
        except ImportError:
            _add_new(self.warnings, f"template {path}: render needs Jinja2: {jinja2_install_command()}")
            return
        template = Template(path)
        directory, first = os.path.split(path)
        # Each file's name has the prefix for its messages, and how often the script is known to name it.
        pending = [(first, "template ", 1)]
        seen = {first}
        while pending:
            name, prefix, mentions = pending.pop(0)
            file = os.path.join(directory, name.lstrip("/"))
            if reason := _why_unreadable(file):
                if not os.path.lexists(file) and script.count(os.path.basename(name)) > mentions:
                    _add_new(self.skipped, f"template {file}, because the script seems to create it")
                elif prefix:
                    _add_new(self.warnings, f"{prefix}{file}: {reason}")
                continue
            try:
                references = template.compile(name)
            except TemplateBug as error:
                _add_new(self.errors, str(error))
                continue
            _add_new(self.compiled, file)
            if not has_service and (line := template.line_with_service(name)):
                _add_new(self.warnings, f"{file}:{line}: {NEEDS_SERVICE}")
            if user and _mode_keeps_out(file, user):
                _add_new(self.warnings, f"template {file}: its mode does not let the handler's user, {user}, read it")
            for reference in references:
                if reference.name not in seen and len(seen) < FILES_MAX:
                    seen.add(reference.name)
                    pending.append((reference.name, "" if reference.is_optional else f"{file}:{reference.line}: ", 0))


def _why_unreadable(path: str) -> str:
    """Return why the file at `path` cannot be read as a template, or "" if it can."""
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):
            return "is not a regular file"
        with open(path, "rb"):
            return ""
    except OSError as error:
        return str(error.strerror)
    except ValueError as error:  # The name contains a NUL.
        return str(error)


def _mode_keeps_out(path: str, user: str) -> bool:
    with suppress(HandlerError, OSError):  # An unknown user has a warning of its own.
        return not User(user).may_read(os.stat(path))
    return False


def _add_new(known: list[str], entry: str) -> None:
    if entry not in known:
        known.append(entry)
