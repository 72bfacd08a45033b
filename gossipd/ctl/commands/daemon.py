"""gossipctl info, reload, monitor, tags: about the daemon itself."""

from __future__ import annotations

import sys

from gossipd.client.blocking import ClientError, ConnectionLost, SettingInfo
from gossipd.ctl.arguments import Arguments, UsageError
from gossipd.ctl.connection import connect
from gossipd.ctl.output import BOLD, Exit, Failed, colored, colors_wanted, printable, show, table, warn
from gossipd.ctl.progress import Progress, end_with_reader
from gossipd.text import to_bytes

SERF_WORDS = {"warning": "warn", "error": "err"}
TAGS_BYTES_MAX = 512


def run(arguments: Arguments) -> int:
    return {"info": _info, "reload": _reload, "monitor": _monitor, "tags": _tags}[arguments.name](arguments)


# info


def _info(arguments: Arguments) -> int:
    with connect(arguments) as client:
        if arguments.flag("settings"):
            _show_settings(arguments, client.settings())
            return Exit.OK
        stats = client.stats()
    stats = {section: dict(sorted(stats[section].items())) for section in sorted(stats)}
    paint = colors_wanted()
    lines = []
    for section, values in stats.items():
        lines.append(colored(printable(section), BOLD) if paint else printable(section))
        wide = max(map(len, values), default=0)
        lines += [f"  {printable(key):{wide}}  {printable(value)}".rstrip() for key, value in values.items()]
    show(arguments, stats, "\n".join(lines) + "\n")
    return Exit.OK


def _show_settings(arguments: Arguments, settings: list[SettingInfo]) -> None:
    records = [
        {
            "name": one.name,
            "value": one.value,
            "source": one.source or None,
            "needs_restart": one.needs_restart,
            "changed": one.changed or None,
        }
        for one in settings
    ]
    show(
        arguments,
        {"settings": records},
        table(
            ["SETTING", "VALUE", "FROM"],
            [
                [
                    one.name,
                    printable(one.value),
                    (printable(one.source) or "default")
                    + ", needs a restart" * one.needs_restart
                    + f", but {printable(one.changed)}" * bool(one.changed),
                ]
                for one in settings
            ],
        ),
    )


# reload


def _reload(arguments: Arguments) -> int:
    with connect(arguments) as client:
        try:
            found = client.reload()
        except ClientError as error:
            if arguments.json or type(error) is not ClientError:
                raise
            for line in str(error).splitlines():  # one for each mistake in the settings
                warn(line)
            return Exit.ERROR
    lines = [
        f"{what}: {', '.join(names)}\n"
        for what, names in (("applied", found.applied), ("needs a restart", found.needs_restart))
        if names
    ]
    show(
        arguments,
        {"applied": found.applied, "needs_restart": found.needs_restart, "warnings": found.warnings},
        "".join(lines) or "nothing changed\n",
    )
    for warning in () if arguments.json else found.warnings:
        warn(f"warning: {warning}")
    return Exit.OK


# monitor


def _monitor(arguments: Arguments) -> int:
    level = arguments.text("level") or "info"
    with connect(arguments) as client:
        end_with_reader()
        try:
            for line in client.logs(SERF_WORDS.get(level, level)):
                sys.stdout.write("\n".join(map(printable, line.split("\n"))) + "\n")
                sys.stdout.flush()
        except KeyboardInterrupt:
            pass
        except ConnectionLost as error:
            raise Failed(Exit.UNREACHABLE, str(error)) from None
    return Exit.OK


# tags


def _tags(arguments: Arguments) -> int:
    action, words = arguments.words[0], arguments.words[1:]
    if action not in ("list", "set", "unset") or bool(words) == (action == "list"):
        raise UsageError("tags needs list, set KEY=VALUE... or unset KEY...")
    changes = dict(map(_pair, words)) if action == "set" else {}
    for key, value in changes.items():
        if "," in key + value and (advice := _tag_advice(key, value)):
            arguments.warn(advice)
    with connect(arguments) as client:
        if action == "unset":
            arguments.check_names(set(words) - client.stats().get("tags", {}).keys())
        if action != "list":
            with Progress(lambda: "updating the cluster"):
                client.change_tags(changes, delete=words if action == "unset" else [])
        stats = client.stats()
    tags = dict(sorted(stats.get("tags", {}).items()))
    text = f"tags take {bytes_taken(tags)} of {TAGS_BYTES_MAX} bytes"
    if action == "list":
        text = table(["KEY", "VALUE"], [[printable(key), printable(tags[key])] for key in tags]) + "\n" + text
    elif "keeps_tags" in stats.get("gossipd", {}):
        text += "; they stay after a reload or restart"
    show(arguments, {"tags": tags, "bytes": bytes_taken(tags), "bytes_max": TAGS_BYTES_MAX}, text + "\n")
    return Exit.OK


def _tag_advice(key: str, value: str) -> str:
    from shlex import join

    from gossipd.config.value_types import tags_in_list

    meant = [f"{key}={value}" for key, value in tags_in_list(key, value).items()]
    return f"this sets one tag, {key}, to {value!r}; for several, write: tags set {join(meant)}" if meant else ""


def _pair(word: str) -> tuple[str, str]:
    key, equals, value = word.partition("=")
    if not key or not equals:
        raise UsageError(f"tags set: {word!r} is not KEY=VALUE")
    return key, value


def bytes_taken(tags: dict[str, str]) -> int:
    """Size in a member's metadata: one byte, then msgpack in its old form, which has no one-byte lengths."""
    texts = [to_bytes(text) for item in tags.items() for text in item]
    return 1 + (1 if len(tags) < 16 else 3) + sum(len(text) + (1 if len(text) < 32 else 3) for text in texts)
