"""What signatures and batches add to a query, for `gossipctl query`, `exec` and the like.

A plain query is spared this module, because what it imports is slow. The imports that look unused have the same reason
as in plain.py: an upgrade of the whole system may remove this version of Python too.
"""

from __future__ import annotations

import grp  # noqa: F401
import unicodedata  # noqa: F401

from gossipd.client.operations.query_summary import QuerySummary
from gossipd.client.operations.rolling import preview_batches, run_in_batches
from gossipd.client.operations.signing import run_signed
from gossipd.client.operations.signing_errors import SigningError
from gossipd.client.operations.targets import Targets
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.output.dry_run import show_batches
from gossipd.ctl.commands.query.plain import PlainQuery
from gossipd.ctl.commands.query.resume import StoppedRun, cancel_command
from gossipd.ctl.commands.query.signing_advice import list_keys, signing_failure
from gossipd.ctl.commands.query.step_messages import StepMessages
from gossipd.ctl.commands.query.views import View, write_pieces
from gossipd.ctl.text.output import warn, warn_verbatim
from gossipd.ctl.text.progress import Progress


class SignedOrRollingQuery(PlainQuery):
    """A query that is signed, sent in batches, or both. The command that resumes a run repeats `typed_payload`."""

    def __init__(
        self,
        options: QueryOptions,
        name: str,
        payload: bytes | None,
        *,
        view: View | None = None,
        typed_payload: bytes | None = None,
    ) -> None:
        super().__init__(options, name, payload, view)
        self._typed_payload = typed_payload
        self._has_finished_early = False

    def send(self) -> tuple[Targets, QuerySummary]:
        try:
            targets, summary = super().send()
        except SigningError as error:
            raise signing_failure(error, self._options.key_source) from None
        if self._sender.was_refused and summary.signing_key:
            list_keys(summary.signing_key)
        return targets, summary

    def _run_operation(self, targets: Targets) -> QuerySummary:
        if plan := self._options.plan:
            return run_in_batches(self._sender, targets, plan, StepMessages(self._reporter), self._show_so_far)
        return run_signed(self._sender, targets, StepMessages(self._reporter))

    def _show_so_far(self, summary: QuerySummary, is_last: bool) -> None:
        """Print what is known, because the script has run on this machine, and may be about to reboot it."""
        with Progress(None):
            if is_last and self._view.can_finish_early:
                self._has_finished_early = True
                super()._show_results(summary)
            else:
                self._view.flush(summary)

    def _show_results(self, summary: QuerySummary) -> None:
        if not self._has_finished_early:
            super()._show_results(summary)
        elif summary.not_back:
            write_pieces([self._view.format_rows({"not back": [member.node for member in summary.not_back]})])

    def _show_preview(self, targets: Targets) -> None:
        plan = self._options.plan
        messages = StepMessages(self._reporter)
        batches = preview_batches(self._sender, targets, plan, messages) if plan else [targets.alive]
        show_batches(self._options, targets, batches, messages.holds)

    def _offer_cancel(self, targets: Targets, names: list[str]) -> None:
        if self._options.is_exec:
            command = cancel_command(self._options.arguments, self._sender.request.run_id, names, targets.member_names)
            warn_verbatim("To cancel:", command)

    def _explain_stop(self, targets: Targets, summary: QuerySummary) -> None:
        options = self._options
        if isinstance(summary.interruption, SigningError):
            failure = signing_failure(summary.interruption, options.key_source)
            warn(failure.text, failure.command)
        else:
            super()._explain_stop(targets, summary)
        if not (options.plan or summary.missed):
            return
        # The command that completes the run has no filters, so it must not name a dead member that lacks the tag.
        names = targets.member_names.difference(targets.selected_by_accident() if options.is_exec else ())
        run = StoppedRun(options.arguments, options, summary)
        if options.plan:
            run.report(self._typed_payload, names, targets.nodes or ())
        else:
            run.report_skipped(self._typed_payload, names)
