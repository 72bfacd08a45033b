"""`gossipctl alert test`: sends a test alert through each trouble handler of this member."""

from __future__ import annotations

from gossipd.base.text import printable
from gossipd.client.blocking import AlertTest
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.text.output import CommandFailed, Exit, show
from gossipd.ctl.text.progress import Progress

TIMEOUT_S = 600.0  # The default of --timeout. Each handler runs twice, by default for up to a minute each time.


def run(arguments: Arguments) -> int:
    """Print the result of each handler, and return the exit status."""
    if arguments.words != ["test"]:
        raise UsageError(f"unknown action {arguments.words[0]!r}. To send a test alert, run:", "gossipctl alert test")
    with connect(arguments) as client, Progress(lambda: "waiting for the trouble handlers"):
        client.timeout_s = arguments.seconds("timeout", TIMEOUT_S)
        results = client.test_alert()
    if not results:
        error = 'this member has no handler with on = ["trouble"], so it sends no alerts. To add one, see:'
        raise CommandFailed(Exit.NO_MATCH, error, "man gossipd-handlers")
    is_ok = all(result.ok for result in results)
    text = "".join(map(_result_text, results))
    if is_ok:
        text += "Each handler accepted a test alert and its all-clear.\nCheck that both have arrived.\n"
    show(arguments, {"ok": is_ok, "handlers": [_result_json(result) for result in results]}, text)
    if is_ok:
        return Exit.OK
    return Exit.PARTIAL if any(result.ok for result in results) else Exit.ERROR


def _result_text(result: AlertTest) -> str:
    """Return a line about the handler, followed by its output if it has failed."""
    name = printable(f"{result.once} ({result.script})" if result.once else result.script)
    if result.ok:
        return f"ok: {name}\n"
    if result.timed_out:
        failure = "timed out"
    elif result.status < 0:
        failure = f"killed by signal {-result.status}"
    else:
        failure = f"failed with exit status {result.status}"
    return f"{failure}: {name}\n" + "".join(f"    {printable(line)}\n" for line in result.output.splitlines())


def _result_json(result: AlertTest) -> dict[str, object]:
    return {
        "script": result.script,
        "once": result.once or None,
        "ok": result.ok,
        "status": result.status,
        "timed_out": result.timed_out,
        "output": result.output,
    }
