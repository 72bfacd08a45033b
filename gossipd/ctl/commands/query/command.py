"""gossipctl query."""

from __future__ import annotations

from gossipd.client.blocking import ClientError
from gossipd.ctl.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.runner import INTERRUPT, QueryRunner
from gossipd.ctl.commands.query.summary import QuerySummary, Targets
from gossipd.ctl.output import Exit, warn, warn_verbatim
from gossipd.text import to_bytes, to_text

BATCH_MAX = 65536


def run(arguments: Arguments) -> int:
    nodes, tags, batch = arguments.texts("node"), arguments.tag_filters(), arguments.text("batch")
    needs_handler = arguments.flag("require_handler")
    if (batch or needs_handler) and arguments.flag("no_ack"):
        raise UsageError(f"{'--batch' if batch else '--require-handler'} and --no-ack cannot be combined")
    fates = QuerySummary()
    with QueryRunner(arguments) as asker:
        members = Targets(asker.client, nodes, tags)
        arguments.check_names(members.unknown_names, "--node")
        if members.filtered_out and not members.unknown_why:
            arguments.warn(f"not asked, as --tag does not match: {', '.join(members.filtered_out)}")
        if batch and members.unknown_why:
            raise UsageError(f"--batch needs members that gossipctl can choose: {members.unknown_why}")
        if batch:
            cut_short = _in_batches(asker, batch, members.alive, fates, needs_handler)
        else:
            cut_short = asker.ask(nodes, tags)
            silent = None if asker.resumed else asker.query.silent
            fates.add(asker.query, members.alive if silent is None and not members.unknown_why else silent)
    reached = {*fates.acked, *fates.answered, *fates.done, *fates.failed, *fates.no_result}
    fates.not_alive = [name for name in members.not_alive if name not in reached]
    missed = fates.not_alive if nodes else members.expected_back if batch else []
    asker.end(fates)
    if cut_short and cut_short != INTERRUPT:
        warn(cut_short)
    rest = fates.without_success(needs_handler) + missed + fates.not_asked
    if batch and rest:
        warn_verbatim(f"stopped; to go on: {_command(arguments, asker.payload, rest)}")
    if cut_short == INTERRUPT:
        return Exit.INTERRUPTED
    incomplete = bool(cut_short or missed or ((batch or needs_handler) and rest))
    return _verdict(fates, incomplete, members.unknown_why)


def _in_batches(asker: QueryRunner, batch: str, waiting: list[str], fates: QuerySummary, needs_handler: bool) -> str:
    """So many members at a time. Stops where one does not succeed. Returns what cuts it short, as `QueryRunner.ask`."""
    cut_short, total = "", len(waiting)
    size = _batch_size(batch, total)
    while waiting and not (cut_short or fates.without_success(needs_handler)):
        asked = waiting[:size]
        try:
            cut_short = asker.ask(asked, {}, f"batch {(total - len(waiting)) // size + 1} of {-(-total // size)}")
            fates.add(asker.query, asked)
            waiting = waiting[size:]
        except KeyboardInterrupt:  # between two queries
            cut_short = INTERRUPT
        except ClientError as error:  # such as names that are too long for one query
            if not fates.acked:
                raise
            cut_short = str(error)
    fates.not_asked = waiting
    return cut_short


def _batch_size(text: str, members: int) -> int:
    """Members at a time, of a number or a percentage, rounded up. Raises UsageError."""
    number, most = text.removesuffix("%"), 100 if text.endswith("%") else BATCH_MAX
    if not (number.isascii() and number.isdigit() and len(number) < 9 and 0 < int(number) <= most):
        raise UsageError(f"option --batch: {text!r} is not a number of members like 2, or a percentage like 25%")
    return -(-members * int(number) // 100) if text.endswith("%") else int(number)


def _command(arguments: Arguments, payload: bytes | None, nodes: list[str]) -> str:
    """The same command for these members, for a shell."""
    words = ["gossipctl", "query"]
    for key in ("rpc_socket", "rpc_addr", "batch", "timeout", "relay_factor", "output"):
        if arguments.text(key):
            words += ["--" + key.replace("_", "-"), arguments.text(key)]
    if arguments.flag("require_handler"):
        words.append("--require-handler")
    words += [*(f"--node={node}" for node in nodes), "--", arguments.words[0]]
    words += [to_text(payload)] if payload else []
    return " ".join(map(_quoted, words))


def _quoted(word: str) -> str:
    """As one word of a shell, and printable."""
    from shlex import quote

    if word.isprintable():
        return quote(word)
    raw = to_bytes(word).replace(b"\\", rb"\\").replace(b"'", rb"\'")
    return "$'" + "".join(chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}" for byte in raw) + "'"


def _verdict(fates: QuerySummary, incomplete: bool, unknown_why: str) -> int:
    """`incomplete`: the command has not done what its options demand, even if no script has failed."""
    if fates.no_ack is None:
        warn(f"it is unknown which members match: {unknown_why}")
        return Exit.PARTLY
    if not any({**vars(fates), "not_alive": []}.values()):
        warn("no live member matches")
        return Exit.NOTHING
    if fates.failed or fates.no_result or fates.no_ack or incomplete:
        return Exit.PARTLY
    if fates.answered or fates.done or fates.unknown:
        return Exit.OK
    warn("no member has a handler for this query")
    return Exit.NOTHING
