"""`gossipctl alert`: sends a test alert through this member's trouble handlers, or says whether they may work."""

from __future__ import annotations

from gossipd.base.text import printable
from gossipd.client.blocking import AlertPath, AlertTest
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.output import CommandFailed, Exit, show, show_message, warn
from gossipd.ctl.text.progress import Progress

TIMEOUT_S = 600.0  # The default of --timeout. Each handler runs twice, by default for up to a minute each time.
TEST = "gossipctl alert test"
NO_HANDLER = 'this member has no handler with on = ["trouble"], so it sends no alerts. To add one, see:'


def run(arguments: Arguments) -> int:
    """Run the action that the first word names, and return the exit status."""
    match arguments.words:
        case ["test"]:
            return _test(arguments)
        case ["ready"]:
            return _ready(arguments)
    raise UsageError(f"unknown action {arguments.words[0]!r}; alert takes test or ready, as in:", TEST)


def _ready(arguments: Arguments) -> int:
    """Say whether a live member can run each of the handlers without a known failure, and return the exit status."""
    with connect(arguments) as client:
        paths = client.alert_paths()
    if not paths:
        raise CommandFailed(Exit.NO_MATCH, NO_HANDLER, "man gossipd-handlers")
    working = {name for path in paths for name in path.working}
    broken = {name for path in paths for name in path.broken}
    is_ready = all(path.working for path in paths)  # A handler that only writes a log must not hide the loss of mail.
    text = f"alerts have a path without a known failure on {names_in_sentence(working)}\n" if is_ready else ""
    show_message(arguments, {"ok": is_ready, "handlers": [*map(_path_json, paths)]}, text)
    if broken:
        failure = "a trouble handler has failed" if working else "every path for alerts has failed,"
        warn(f"{failure} on {names_in_sentence(broken)}. After the repair, run there:", TEST)
    elif not is_ready:
        warn("no live member can run this member's trouble handlers. To test them here, run:", TEST)
    return Exit.OK if is_ready else Exit.ERROR


def _path_json(path: AlertPath) -> dict[str, object]:
    return {"once": path.once or None, "working": path.working, "broken": path.broken}


def _test(arguments: Arguments) -> int:
    """Print the result of each handler, and return the exit status."""
    with connect(arguments) as client, Progress(lambda: "waiting for the trouble handlers"):
        client.timeout_s = arguments.seconds("timeout", TIMEOUT_S)
        results = client.test_alert()
    if not results:
        raise CommandFailed(Exit.NO_MATCH, NO_HANDLER, "man gossipd-handlers")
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
