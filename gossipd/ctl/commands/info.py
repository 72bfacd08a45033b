"""`gossipctl info`: shows the daemon's state, its statistics or its settings."""

from __future__ import annotations

import sys

from gossipd.client.blocking import SettingInfo
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.output import Exit, printable, show
from gossipd.ctl.tables import KEEP, PATH, TEXT, table
from gossipd.ctl.terminal import terminal_size


def run(arguments: Arguments) -> int:
    """Show a summary on a terminal, all statistics elsewhere, or the settings, and return the exit status."""
    size = None if arguments.json else terminal_size()
    with connect(arguments) as client:
        if arguments.flag("settings"):
            _show_settings(arguments, client.settings())
            return Exit.OK
        stats = client.stats()
        members = client.members() if size else []
    stats = {section: dict(sorted(stats[section].items())) for section in sorted(stats)}
    if size:
        from gossipd.ctl.daemon_summary import summary

        name = stats.get("agent", {}).get("name")
        own = next((member for member in members if member.name == name), None)
        sys.stdout.write(summary(stats, own, size[0]))
        return Exit.OK
    lines = []
    for section, values in stats.items():
        lines.append(printable(section))
        key_width = max(map(len, values), default=0)
        lines += [f"  {printable(key):{key_width}}  {printable(value)}".rstrip() for key, value in values.items()]
    show(arguments, stats, "\n".join(lines) + "\n")
    return Exit.OK


def _show_settings(arguments: Arguments, settings: list[SettingInfo]) -> None:
    """Print each setting with its value and origin, as a table or as JSON."""
    records = [
        {
            "name": setting.name,
            "value": setting.value,
            "source": setting.source or None,
            "needs_restart": setting.needs_restart,
            "changed": setting.changed or None,
        }
        for setting in settings
    ]
    rows = [[setting.name, printable(setting.value), _describe_origin(setting)] for setting in settings]
    text = table(["SETTING", "VALUE", "FROM"], rows, roles=(KEEP, TEXT, PATH), arguments=arguments)
    show(arguments, {"settings": records}, text)


def _describe_origin(setting: SettingInfo) -> str:
    """Return the FROM cell of a setting: where it was set, and why that value may not be in effect."""
    text = printable(setting.source) or "default"
    if setting.needs_restart:
        text += ", needs a restart"
    if setting.changed:
        text += f", but {printable(setting.changed)}"
    return text
