"""`gossipctl info`: shows the daemon's state, its statistics or its settings."""

from __future__ import annotations

import sys

from gossipd.base.text import printable
from gossipd.client.blocking import SettingInfo
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.text.columns import KEEP, PATH, TEXT, table_width
from gossipd.ctl.text.output import Exit, show, wrap_prose
from gossipd.ctl.text.tables import table
from gossipd.ctl.text.terminal import terminal_size

SETTINGS_HEADING = ["SETTING", "VALUE", "FROM"]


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
        from gossipd.ctl.commands.info.summary import summary

        state = DaemonState(stats)
        own = next((member for member in members if member.name == state.name), None)
        sys.stdout.write(summary(state, own, size[0]))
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
    show(arguments, {"settings": records}, _settings_table(arguments, settings))


def _settings_table(arguments: Arguments, settings: list[SettingInfo]) -> str:
    """Format the settings. If the terminal is too narrow, their caveats go below the table, where they are not cut."""
    rows = [[one.name, printable(one.value), printable(one.source) or "default"] for one in settings]
    complete = [[*row[:-1], row[-1] + _caveats(one)] for row, one in zip(rows, settings, strict=True)]
    size = terminal_size()
    if size is None or table_width(SETTINGS_HEADING, complete) <= size[0]:
        return table(SETTINGS_HEADING, complete)
    notes = [f"{one.name} needs a restart" for one in settings if one.needs_restart]
    notes += [f"{one.name} is set, but {printable(one.changed)}" for one in settings if one.changed]
    footer = "".join(wrap_prose(note, size[0]) for note in notes)
    return table(SETTINGS_HEADING, rows, roles=(KEEP, TEXT, PATH), arguments=arguments, footer=footer)


def _caveats(setting: SettingInfo) -> str:
    """Return the clauses that say why a setting's value may not be in effect, each after a comma."""
    text = ", needs a restart" if setting.needs_restart else ""
    if setting.changed:
        text += f", but {printable(setting.changed)}"
    return text
