"""The part of `gossipd --check` that compiles the handlers' templates. A running daemon never loads this module."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import QUERY, USER
from gossipd.ctl.cli.arguments import Arguments, UsageError, parse
from gossipd.ctl.cli.render_part import rendered_part
from gossipd.daemon.handlers.launch.user import HandlerError, User
from gossipd.model.generated_files import MARKER_ADVICE, GeneratedPart
from gossipd.render.shell_script import RenderCommand, needs_expansion, render_commands
from gossipd.render.validation import TemplateFindings, compile_with_includes


class HandlerTemplates(TemplateFindings):
    """The findings for several handlers. Each appears once, even if the handlers share a template."""

    def __init__(self, directory: str) -> None:
        """The handlers' scripts start in `directory`."""
        super().__init__()
        self._directory = directory
        self._parts: list[tuple[str, GeneratedPart]] = []  # Each comes with the script that writes it.

    def check(self, handlers: Iterable[Handler]) -> None:
        """Compile the templates of these handlers, and add the results."""
        handlers = list(handlers)
        for handler in handlers:
            if any(kind not in (USER, QUERY) for kind, _ in handler.filters):  # Others may switch a file on request.
                self._find_clashes(handler.script)
        for script, user in dict.fromkeys((handler.script, handler.user) for handler in handlers):
            found = validate_templates(script, self._directory)
            _add_new(self.compiled, found.compiled)
            _add_new(self.errors, found.errors)
            _add_new(self.warnings, [*found.warnings, *_permission_warnings(found.compiled, user)])
            _add_new(self.skipped, found.skipped)

    def _find_clashes(self, script: str) -> None:
        """Warn if this script writes the same part of a file as an earlier one."""
        for command in render_commands(script, self._directory):
            arguments = _parse_render(command, TemplateFindings())
            if not arguments or arguments.flag("diff"):
                continue
            template, path = (os.path.join(command.directory, word) for word in arguments.words)
            if needs_expansion(path) or {"$", "`"} & set(arguments.text("marker")):
                continue
            part = rendered_part(arguments, template, os.path.realpath(path))
            for other_script, other in self._parts:
                if other_script != script and part.clashes_with(other):
                    clash = f"two handlers overwrite each other in {part.path}, from {other.source} and {part.source}"
                    _add_new(self.warnings, [f"{clash}: {MARKER_ADVICE}"])
            self._parts.append((script, part))


def validate_templates(script: str, directory: str) -> TemplateFindings:
    """Compile the templates of the render commands in `script`, which runs in `directory`."""
    findings = TemplateFindings()
    for command in render_commands(script, directory):
        arguments = _parse_render(command, findings)
        if arguments and (path := _template_path(command, arguments, findings)):
            compile_with_includes(path, script, findings, has_service=bool(arguments.text("service")))
    return findings


def _parse_render(command: RenderCommand, findings: TemplateFindings) -> Arguments | None:
    """Return the command's arguments, or None if it renders nothing or cannot be parsed. Record what is wrong."""
    try:
        arguments = parse(command.argv)
    except UsageError as error:
        if any(map(needs_expansion, command.argv)):
            findings.skipped.append("a template, because the shell computes the arguments of gossipctl render")
        else:
            findings.warnings.append(f"gossipctl render: {error}")
        return None
    if arguments.name != "render" or not arguments.words:
        return None
    findings.warnings += [f"gossipctl render: {warning}" for warning in arguments.shell_warnings()]
    try:
        if not needs_expansion(arguments.text("service")):
            arguments.service()
    except UsageError as error:
        findings.warnings.append(f"gossipctl render: {error}")
    return arguments


def _template_path(command: RenderCommand, arguments: Arguments, findings: TemplateFindings) -> str:
    """Return the path of the command's template. If it is unknown, record why and return ""."""
    path = os.path.join(command.directory, arguments.words[0])
    if needs_expansion(path):
        findings.skipped.append(f"template {arguments.words[0]}, because the shell computes its path")
        return ""
    return path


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
