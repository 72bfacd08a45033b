"""Compiles a template and the files that it includes, for `gossipd --check`. Nothing is run or rendered.

Only a template that does not compile is an error. One that is missing or unreadable is a warning, as a missing script
is, because it may be installed later.
"""

from __future__ import annotations

import os
import stat
from dataclasses import dataclass, field

from gossipd.render.jinja_install import jinja2_install_command

FILES_MAX = 100  # At most this many files are compiled for one template, counting those that it includes.


@dataclass(slots=True)
class TemplateFindings:
    """The result of checking the templates of one script."""

    compiled: list[str] = field(default_factory=list)  # These are the paths of the files without errors.
    errors: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)  # Each entry says what could not be checked, and why.


def compile_with_includes(path: str, script: str, findings: TemplateFindings, has_service: bool) -> None:
    """Compile the template at `path` and every file that it includes, imports or extends by a constant name.

    `script` is the handler's script. `has_service` is True if its render command has the option --service.
    """
    try:
        from gossipd.render.environment import NEEDS_SERVICE, TemplateBug
        from gossipd.render.template import Template
    except ImportError:
        findings.warnings.append(f"template {path}: render needs Jinja2: {jinja2_install_command()}")
        return
    template = Template(path)
    directory, first = os.path.split(path)
    # Each file's name has the prefix for its messages, and the number of times that the script is known to name it.
    pending = [(first, "template ", 1)]
    seen = {first}
    while pending:
        name, prefix, mentions = pending.pop(0)
        file = os.path.join(directory, name.lstrip("/"))
        if reason := _why_unreadable(file):
            if not os.path.lexists(file) and script.count(os.path.basename(name)) > mentions:
                findings.skipped.append(f"template {file}, because the script seems to create it")
            elif prefix:
                findings.warnings.append(f"{prefix}{file}: {reason}")
            continue
        try:
            references = template.compile(name)
        except TemplateBug as error:
            findings.errors.append(str(error))
            continue
        findings.compiled.append(file)
        if not has_service and (line := template.line_with_service(name)):
            findings.warnings.append(f"{file}:{line}: {NEEDS_SERVICE}")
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
