"""`gossipctl apply`: checks, installs and loads a directory of settings on members, with one signed command.

The command's input is a zip file with the program in gossipd/apply/, so it does not depend on the members' version.
"""

from __future__ import annotations

import os
import re
import shlex
from io import BytesIO
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

import gossipd
from gossipd.apply import request as applying
from gossipd.base.paths import SERVICE_SETTINGS
from gossipd.base.text import to_bytes, to_text
from gossipd.client.operations.arrivals import Arrival, Receiver
from gossipd.client.operations.query_sender import QuerySender, Request
from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.signing_key import offered_identities, select_key
from gossipd.client.operations.targets import Targets
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.apply.sources import SECRET_PATTERN, read_directory
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.signed_or_rolling import SignedOrRollingQuery
from gossipd.ctl.commands.query.step_messages import StepMessages
from gossipd.ctl.connection import connect
from gossipd.model.commands.exec_payload import INPUT_BYTES_MAX, compose_payload
from gossipd.model.commands.handlers import EXEC_QUERY
from gossipd.model.ranges import name_order

MODULES = (  # the program, and all that it imports of gossipd
    *(f"apply/{name}" for name in ("access", "directory", "main", "request")),
    *(f"base/{name}" for name in ("memory_file", "paths", "text")),
    *(f"daemon/handlers/signatures/{name}" for name in ("certificates", "claim", "revocations", "signers_file")),
    *(f"files/{name}" for name in ("links", "permissions", "writer")),
    *(f"model/{name}" for name in ("commands/handlers", "signatures/ssh_keys", "signatures/statement")),
    *("config/source", "daemon/handlers/launch/user", "errors"),
)


def run(arguments: Arguments) -> int:
    """Read the directory, send it with the program that installs it, and return the exit status."""
    options = QueryOptions(arguments)
    directory = Path(os.path.expanduser(arguments.words[0]))
    name = os.path.basename(os.path.abspath(directory))
    root = os.path.normpath([*arguments.words, SERVICE_SETTINGS][1])
    if not root.startswith(("/", "~/")):
        raise UsageError(f"apply: the destination {root!r} must begin with / or ~/; apply one directory at a time")
    if not (arguments.words[0] and name):
        raise UsageError("apply: the directory must have a name")
    try:
        files = read_directory(directory, root, arguments.flag("allow_private"))
    except OSError as error:
        raise UsageError(f"apply: cannot read {error.filename}: {error.strerror}") from None
    request = applying.Request(name, root, files, [], SECRET_PATTERN, options.is_diff, arguments.flag("diff"))
    return _Apply(options, request).run()


def payload_of(request: applying.Request) -> bytes:
    """Return the payload for exec that runs the program with this request. Raises UsageError."""
    with ZipFile(buffer := BytesIO(), "w", ZIP_DEFLATED) as archive:
        archive.writestr("__main__.py", f"from gossipd.apply.main import Request, main\nmain({request!a})\n")
        for package in sorted({parent for module in MODULES for parent in Path(module).parents}):
            archive.writestr(str("gossipd" / package / "__init__.py"), "")
        for module in MODULES:
            archive.writestr(f"gossipd/{module}.py", Path(gossipd.__path__[0], f"{module}.py").read_bytes())
    if buffer.tell() > INPUT_BYTES_MAX:  # Random bytes grow a little.
        raise UsageError(f"apply: {request.name} needs more than {INPUT_BYTES_MAX} bytes, which is the limit")
    title = ["apply", *(["--dry-run"] if request.is_dry_run else []), request.name, request.root]  # for the history
    # On a host with many members, the checks would otherwise starve the daemon from which the others fetch this.
    return compose_payload(to_bytes(f"nice python3 -ISXutf8 /dev/stdin {shlex.join(title)}"), buffer.getvalue())


class _Apply(SignedOrRollingQuery, Receiver):
    """Tells the members which key signs, and collects the differences that they report."""

    def __init__(self, options: QueryOptions, request: applying.Request) -> None:
        self._request = request
        self._differences: dict[tuple[tuple[str, str, str], ...], list[str]] = {}  # the members, by their changes
        super().__init__(options, EXEC_QUERY, None)

    def _create_sender(self, request: Request) -> QuerySender:
        self.holds_outputs, self.folds_outputs = self._view.holds_outputs, self._view.folds_outputs
        return QuerySender(lambda: connect(self._options.arguments), request, self)

    def _run_operation(self, targets: Targets) -> QuerySummary:
        if targets.alive:
            key = select_key(self._sender.request.key_file, StepMessages(self._reporter))
            self._sender.request.payload = payload_of(self._request._replace(identities=offered_identities(key)))
        return super()._run_operation(targets)

    def receive(self, arrival: Arrival) -> None:
        output = to_text(arrival.answer.payload or b"")
        if not arrival.answer.failed and applying.DIFFERS in output.split("\n"):
            changes = tuple(re.findall(applying.CHANGE_LINE, output))
            self._differences.setdefault(changes, []).append(arrival.answer.node)
        self._view.receive(arrival)

    def _show_results(self, summary: QuerySummary) -> None:
        if self._request.is_dry_run:
            summary.set_differing({name for names in self._differences.values() for name in names})
            groups = [
                {"members": sorted(names, key=name_order), "files": [{"path": p, "change": c} for c, p, _ in changes]}
                for changes, names in sorted(self._differences.items())
            ]
            self._view.more_keys = {"differs": summary.differs, "differences": groups}
        super()._show_results(summary)
