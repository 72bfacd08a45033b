"""Runs the [[check]] tables. Nothing here touches the node's tags, so no check affects traffic or a rolling run."""

from __future__ import annotations

import logging
from collections.abc import Sequence

import trio

from gossipd.base.text import format_duration
from gossipd.config.checks import Check
from gossipd.core.plug_ins.failures import NO_VERDICT, Failures
from gossipd.core.plug_ins.output import STATES, Message, excerpt, messages_of
from gossipd.daemon.checks.command import DETAIL_LENGTH_MAX, CannotCheck, run_command
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.launch.launcher import Launcher
from gossipd.daemon.handlers.launch.plug_in import ERRORS_MARK, NAME_VARIABLE
from gossipd.daemon.handlers.launch.process import OUTPUT_BYTES_MAX, ProcessResult
from gossipd.daemon.system.machine_shutdown import pending_shutdown
from gossipd.daemon.tasks import Tasks
from gossipd.model.health.checks import ALERTS, CERTIFICATE, CheckReport, CheckState, words_of
from gossipd.model.members.shutdowns import ShutdownState

RETRY_MAX_S = 60.0  # A failure is confirmed at this interval, if that of its check is longer.
EARLY_SHARE = 0.25  # A run after a start or a reload counts as the first, if it is this close to a regular one.
STAGGER_S = 0.05  # The time between the starts of two commands, which are all due at once.
ROUNDING_S = 0.001

log = logging.getLogger("gossipd.checks")


class CheckRunner:
    """Has one task in `tasks` for each check."""

    def __init__(self, engine: Engine, launcher: Launcher, tasks: Tasks) -> None:
        self._reports: dict[str, CheckReport] = {}
        self._engine = engine
        self._launcher = launcher
        self._verdicts = engine.verdicts
        self._tasks = tasks
        self._running: dict[Check, trio.CancelScope] = {}
        self._is_replaced = trio.Event()
        self._turn = trio.Lock()

    def replace(self, checks: Sequence[Check]) -> None:
        """Run these checks now, and then at their intervals. An edited one keeps its failures until it has a result."""
        for check in [one for one in self._running if one not in checks]:
            self._running.pop(check).cancel()
            self._reports.pop(check.name, None)
        names = {check.name for check in checks}
        for subject in self._verdicts.subjects():
            if subject not in names and not subject.startswith((ALERTS, CERTIFICATE)):
                self._verdicts.remove(subject)
        for check in checks:
            if check not in self._running:
                self._running[check] = trio.CancelScope()
                self._tasks.start(self._repeat, check, self._running[check])
        self._is_replaced.set()
        self._is_replaced = trio.Event()

    def reports(self) -> list[CheckReport]:
        return [self._reports.get(check.name, CheckReport(check.name)) for check in self._running]

    async def _repeat(self, check: Check, scope: trio.CancelScope) -> None:
        failures = Failures(self._verdicts.of(check.name))
        retries = 0
        with scope:
            while not self._engine.life.end_requested.is_set():
                is_replaced = self._is_replaced
                with self._engine.guard:
                    await self._run(check, failures)
                # A plug-in whose words never settle must not run at the short interval for ever.
                retries = retries + 1 if failures.is_confirming and retries <= check.fall else 0
                interval_s = _retry_s(check) if retries else check.interval_s
                # By the wall clock, all members find a common fault together, which makes it one alert.
                wall_time = self._engine.wall_time() + ROUNDING_S
                with trio.move_on_after(interval_s - wall_time % interval_s + ROUNDING_S):
                    await is_replaced.wait()

    async def _run(self, check: Check, failures: Failures) -> None:
        engine = self._engine
        began_at = engine.clock()
        async with self._turn:
            await trio.sleep(STAGGER_S)
        runs = check.fall
        try:
            variables = {"SERF_SELF_NAME": engine.node.name, NAME_VARIABLE.decode(): check.name}
            result = await run_command(check.script, variables, self._launcher)
            stdout, _, errors = (part.decode("utf-8-sig", "replace") for part in result.output.rpartition(ERRORS_MARK))
            state, messages = _judge(result, stdout, check)
        except CannotCheck as error:
            state, stdout, errors = CheckState.UNKNOWN, "", str(error)
            messages = [Message(state, "its command cannot be started", NO_VERDICT)]
            runs = max(runs, 2)  # The handler service restarts in an upgrade.
        await trio.lowlevel.checkpoint_if_cancelled()  # The end of a command is shielded.
        report = self._reports.get(check.name, CheckReport(check.name))
        text = "\n".join(excerpt(message.text) for message in messages)
        ran_at = engine.wall(began_at)
        if state is not CheckState.OK:
            level = logging.INFO if state is report.state else logging.WARNING
            details = excerpt(text), errors.rstrip()[-DETAIL_LENGTH_MAX:]
            log.log(level, "check failed name=%s state=%s output=%r errors=%r", check.name, state, *details)
            if engine.life.end_requested.is_set() or pending_shutdown().state is ShutdownState.QUEUED:
                return  # What the check watches may have been stopped already.
            report = report._replace(last_failure=ran_at, last_failure_text=text)
        failing = [] if state is CheckState.OK else messages
        failures.update(failing, runs, (runs - 1 - EARLY_SHARE) * _retry_s(check), began_at)
        self._verdicts.replace(check.name, failures.confirmed)
        output = "\n".join(filter(None, (stdout[:OUTPUT_BYTES_MAX].rstrip(), errors.rstrip())))
        self._reports[check.name] = report._replace(state=state, text=text, last_run=ran_at, output=output)


def _retry_s(check: Check) -> float:
    return min(check.interval_s, RETRY_MAX_S)


def _judge(result: ProcessResult, stdout: str, check: Check) -> tuple[CheckState, list[Message]]:
    """Return the state of a run, and the messages that may leave the machine."""
    has_verdict = result.status in STATES and not result.timed_out
    state = STATES[result.status] if has_verdict else CheckState.UNKNOWN
    messages = messages_of(stdout, state)
    ending = f"its command {result.in_words()}"
    if result.timed_out:
        ending = f"no result within {format_duration(check.timeout_s)}"
    if state is not CheckState.UNKNOWN:
        return state, messages if messages or result.succeeded else [Message(state, ending, words_of(ending))]
    text = messages[0].text if messages else ""
    if not (has_verdict and text):
        text = f"{ending}: {text}".removesuffix(": ")
    return state, [Message(state, text, NO_VERDICT)]
