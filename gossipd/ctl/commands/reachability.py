"""`gossipctl reachability`: pings all live members with a query, or runs all tests of the path to one member."""

from __future__ import annotations

from time import monotonic, time

from gossipd.base.text import display_width, printable
from gossipd.client.blocking import Client, PathResult, PathTest, Query, Trouble
from gossipd.client.calls import PING_QUERY
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.status.document import trouble_json
from gossipd.ctl.commands.status.screen import Room, troubles_text
from gossipd.ctl.connection import TIMEOUT_S, connect
from gossipd.ctl.member_names import require_member
from gossipd.ctl.text.columns import KEEP, NAMES, align
from gossipd.ctl.text.names import names_in_lines, names_in_sentence
from gossipd.ctl.text.output import INDENT, CommandFailed, Exit, elapsed_ms, fit_prose, show, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.short_names import shorten_names
from gossipd.ctl.text.tables import table
from gossipd.ctl.text.terminal import terminal_size
from gossipd.ctl.text.wrapping import wrap
from gossipd.model.health.advice import advise, command
from gossipd.model.health.trouble_groups import by_importance

PASSED, FAILED, INCONCLUSIVE, SKIPPED = RESULTS = "passed", "failed", "inconclusive", "skipped"
TEST_HEADING = ["TEST", "RESULT", "OBSERVED"]
SEE_ALL = advise("to see everything, run:", command("gossipctl status --all"))
SPARE_ROWS = 7  # the rows of a terminal that are needed for the heading, the warnings and the prompt
SLOWEST_MAX = 5  # how many members the summary shows with their times
SILENT_LINES_MAX = 5  # how many lines of the summary the members that did not reply may fill
CANNOT_TEST = "Serf's agent cannot test a single member; to ping all members, run:"


def run(arguments: Arguments) -> int:
    """Test the named member, or else ping all members, and return the exit status."""
    return _test_member(arguments, arguments.words[0]) if arguments.words else _ping_all(arguments)


def _test_member(arguments: Arguments, name: str) -> int:
    """Run all tests for one member, show the results and the related troubles, and return the exit status."""
    with connect(arguments, arguments.seconds("timeout", TIMEOUT_S)) as client:
        _require_testable(client, name, arguments)
        with Progress(lambda: "testing"):
            health = client.check([name])
    path = next((path for path in health.paths if path.name == name), None)
    if path is None:
        raise CommandFailed(Exit.ERROR, f"{name!r} could not be tested; for the reason, run:", "gossipctl status")
    is_ok = set(map(_result, path.tests)) - {SKIPPED} == {PASSED}
    troubles = [trouble for trouble in health.troubles if name in trouble.members or not trouble.members]
    show(
        arguments,
        {
            "node": path.name,
            "address": path.address,
            "ok": is_ok,
            "tests": [{"test": test.test, "result": _result(test), "observed": test.observed} for test in path.tests],
            "seen_from": path.seen_from or None,
            "troubles": [trouble_json(trouble, health.node) for trouble in by_importance(troubles)],
        },
        _path_text(path) + _troubles_text(troubles),
    )
    return Exit.OK if is_ok else Exit.PARTIAL


def _require_testable(client: Client, name: str, arguments: Arguments) -> None:
    """Raise CommandFailed unless the daemon can test paths, and `name` is another member that has not left."""
    state = DaemonState(client.stats())
    if not state.is_gossipd:
        raise CommandFailed(Exit.ERROR, CANNOT_TEST, "gossipctl reachability")
    if name == state.name:
        raise CommandFailed(Exit.NO_MATCH, f"{name!r} is this node; to test it, run the command on another member")
    statuses = {member.name: member.status for member in client.members()}
    if name not in statuses:
        require_member(name, [member.name for member in client.members(unlisted=True)], arguments)
        raise CommandFailed(
            Exit.NO_MATCH, f"{name!r} has not been seen since this node started; for advice, run:", "gossipctl status"
        )
    if statuses[name] == "left":
        raise CommandFailed(Exit.NO_MATCH, f"{name!r} has left the cluster")


def _result(test: PathTest) -> str:
    """Return one of RESULTS."""
    if test.passed is None:
        return INCONCLUSIVE if test.inconclusive else SKIPPED
    return PASSED if test.passed else FAILED


def _path_text(path: PathResult) -> str:
    """Format a summary of the tests, and a table with each result."""
    results = [_result(test) for test in path.tests]
    counts = [f"{results.count(result)} {result}" for result in RESULTS if result in results]
    rows = [[printable(test.test), _result(test), printable(test.observed)] for test in path.tests]
    summary = printable(f"{path.name} at {path.address}: {', '.join(counts)}")
    size = terminal_size()
    if size is not None:
        rows = _wrap_observations(rows, size[0])
    return fit_prose(f"{summary}\n\n") + align(TEST_HEADING, rows, color_column=1)


def _wrap_observations(rows: list[list[str]], columns: int) -> list[list[str]]:
    """Continue each observation that is too long for the terminal in further rows, so that none of it is cut."""
    start = sum(max(map(display_width, column)) + 2 for column in list(zip(TEST_HEADING, *rows, strict=True))[:2])
    result = []
    for test, outcome, observed in rows:
        first, *rest = wrap(observed, max(columns - start, 1))
        result += [[test, outcome, first], *(["", "", line] for line in rest)]
    return result


def _troubles_text(troubles: list[Trouble]) -> str:
    """Format the troubles as `gossipctl status` does. On a terminal, they leave half of the rows for the results."""
    size = terminal_size()
    return troubles_text(troubles, time(), Room(size[0], size[1] // 2) if size else Room(), SEE_ALL)


def _ping_all(arguments: Arguments) -> int:
    """Send the ping query, show which members acknowledged it and when, and return the exit status."""
    query: Query | None = None
    with connect(arguments) as client, Progress(lambda: f"{len(query.acked)} reached" if query else "sending query"):
        client.stats()  # completes the handshake, so that it is not included in the measured times
        started = monotonic()
        query = client.query(PING_QUERY, timeout_s=arguments.seconds("timeout", 0.0))
        reached = [(answer.node, elapsed_ms(started)) for answer in query]
        silent = query.silent
        members = client.members()
    if silent is None:  # Serf's agent does not report which members stayed silent
        silent = [member.name for member in members if member.status == "alive" and member.name not in query.acked]
    show(
        arguments,
        {
            "reached": [{"node": name, "after_ms": after_ms} for name, after_ms in reached],
            "silent": silent,
            "duration_ms": elapsed_ms(started),
        },
        _pings_text(reached, silent, arguments),
    )
    if failed := [member.name for member in members if member.status == "failed"]:
        warn(f"failed members were not pinged: {names_in_sentence(failed)}; for the reason, run:", "gossipctl status")
    if silent:
        warn(f"{len(silent)} of {len(silent) + len(reached)} live members did not respond")
        return Exit.PARTIAL
    return Exit.OK


def _pings_text(reached: list[tuple[str, float]], silent: list[str], arguments: Arguments | None = None) -> str:
    """Format a row for each member, or a summary if those do not fit the terminal. `reached` is in order of arrival."""
    rows = [[printable(name), f"{after_ms:.1f}ms"] for name, after_ms in reached]
    size = terminal_size()
    if size is None or len(reached) + len(silent) <= max(size[1] - SPARE_ROWS, SLOWEST_MAX):
        rows += [[printable(name), "no reply"] for name in silent]
        return table(["NODE", "AFTER"], rows, roles=[NAMES, KEEP], arguments=arguments)
    lines = []
    if reached:
        _, median = rows[(len(rows) - 1) // 2]
        count = f"{len(reached)} of {len(reached) + len(silent)} live members"
        lines += [*wrap(f"{count} replied, half of them within {median}", size[0], INDENT, ""), ""]
        short_names = shorten_names((name for name, _ in rows), size[0] - len(f"  {rows[-1][1]}"))
        slowest = [[short_names[name], after] for name, after in reversed(rows[-SLOWEST_MAX:])]
        lines += [*align(["SLOWEST", "AFTER"], slowest).splitlines(), ""]
    if silent:
        lines += names_in_lines(silent, size[0], SILENT_LINES_MAX, prefix=f"no reply  {len(silent)}  ")[0]
    lines += wrap("For every member, run:", size[0], INDENT, "", command="gossipctl reachability | cat")
    return "".join(f"{line}\n" for line in lines)
