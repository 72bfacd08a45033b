"""The command line of gossipd. Its flags cover the most common settings and override the settings files."""

from __future__ import annotations

import argparse
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from gossipd import __version__
from gossipd.config.source import ConfigSource, printable_name

HELP_WIDTH = 80  # the help has at most this many columns


class SettingFlag(NamedTuple):
    """A command-line flag that sets the setting `section.key`."""

    section: str
    key: str
    metavar: str  # the placeholder for the value in the help text
    help: str
    repeatable: bool = False  # if true, the values of all occurrences are collected; otherwise the last one wins


FLAGS: dict[str, SettingFlag] = {
    "--node": SettingFlag("node", "name", "NAME", "name of this node (default: the host name)"),
    "--tag": SettingFlag("node", "tags", "KEY=VALUE", "tag of this node", repeatable=True),
    "--bind": SettingFlag("network", "bind", "ADDR", "address of the gossip sockets (default: all, port 7946)"),
    "--advertise": SettingFlag("network", "advertise", "ADDR", "address that other members use to reach this node"),
    "--profile": SettingFlag("network", "profile", "NAME", "timing profile: lan (default), wan or local"),
    "--trusted": SettingFlag(
        "network", "trusted", "NETWORK", "public network that may join without a key", repeatable=True
    ),
    "--join": SettingFlag("join", "seeds", "ADDR", "member to join at start-up", repeatable=True),
    "--discover": SettingFlag("discovery", "cluster", "NAME", "name of the cluster to find and join by multicast DNS"),
    "--rpc-socket": SettingFlag("rpc", "socket", "PATH", "unix socket for gossipctl"),
    "--rpc-addr": SettingFlag("rpc", "tcp", "HOST:PORT", "TCP address for Serf clients"),
    "--snapshot": SettingFlag("snapshot", "path", "FILE", "file that keeps members and clocks across restarts"),
    "--encrypt-key": SettingFlag(
        "encryption", "key", "BASE64", "encryption key; visible to other users of this machine"
    ),
    "--label": SettingFlag("encryption", "label", "TEXT", "cluster label; packets with a different label are rejected"),
    "--log-level": SettingFlag("log", "level", "LEVEL", "lowest level to log: debug, info (default), warning or error"),
    "--log-format": SettingFlag("log", "format", "FORMAT", "log format: auto (default), text, journal or json"),
}


@dataclass(slots=True)
class Arguments:
    """The parsed command line of gossipd."""

    paths: list[str]  # the values of --config, in order
    check_only: bool  # true with --check
    flags: ConfigSource  # the settings that the other flags give


class FlagSource(ConfigSource):
    """The settings given on the command line. Error messages refer to each by its flag."""

    is_command_line = True
    handler_specs_location = "--event-handler"

    def origin(self, section: str, key: str, table_number: int = 0) -> str:
        """Return the flag that sets `section.key`."""
        return next(name for name, flag in FLAGS.items() if (flag.section, flag.key) == (section, key))


def _help_formatter(prog: str) -> argparse.HelpFormatter:
    """Return a formatter that leaves argparse's usual margin, and does not follow a terminal beyond HELP_WIDTH."""
    return argparse.HelpFormatter(prog, width=min(shutil.get_terminal_size().columns, HELP_WIDTH) - 2)


def parser() -> argparse.ArgumentParser:
    """Build the parser for gossipd's command line. Shell completion reads the options from it too."""
    argument_parser = argparse.ArgumentParser(
        prog="gossipd",
        allow_abbrev=False,
        formatter_class=_help_formatter,
        description="Cluster membership, failure detection and events by gossip, compatible with Serf.",
        epilog="Signals: SIGINT leaves the cluster and stops the daemon, SIGTERM stops it immediately, and SIGHUP "
        "reloads the settings. See gossipd(8) and gossipd.toml(5).",
    )
    argument_parser.add_argument(
        "--config",
        action="append",
        default=[],
        metavar="FILE|DIR",
        help="TOML settings file, or a directory of *.toml files; repeatable, later values override earlier ones",
    )
    argument_parser.add_argument("--check", action="store_true", help="check the settings and exit")
    argument_parser.add_argument("--version", action="version", version=f"gossipd {__version__}")
    for name, flag in FLAGS.items():
        argument_parser.add_argument(
            name,
            action="append",
            dest=f"{flag.section}.{flag.key}",
            type=_parse_tag if flag.key == "tags" else str,
            metavar=flag.metavar,
            help=f"{flag.help}; repeatable" if flag.repeatable else flag.help,
        )
    argument_parser.add_argument(
        "--event-handler",
        action="append",
        default=[],
        metavar="SPEC",
        help="script to run on events, in Serf's notation: [EVENT[,EVENT]=]SCRIPT; repeatable",
    )
    return argument_parser


def parse(argv: Sequence[str]) -> Arguments:
    """Parse gossipd's command line. `argv` does not include the program name.

    For --help and --version this prints the text and raises SystemExit(0). For an invalid flag it prints the error and
    raises SystemExit(2). The values of the settings are checked later, by the loader.
    """
    parsed = vars(parser().parse_args(argv))
    values: dict[str, dict[str, Any]] = {}
    replaced = []
    for name, flag in FLAGS.items():
        given = value = parsed[f"{flag.section}.{flag.key}"]
        if given is None:
            continue
        if flag.key == "tags":
            value = dict(given)
            replaced += [f"{name} {printable_name(key)}" for key, text in given if text != value[key]]
        elif not flag.repeatable:
            value = given[-1]
            if len(set(given)) > 1 and flag.section != "log":
                replaced.append(name)
        values.setdefault(flag.section, {})[flag.key] = value
    notices = [f"{name}: is given twice, and only the last value counts" for name in dict.fromkeys(replaced)]
    flags = FlagSource(values, handler_specs=parsed["event_handler"], notices=notices)
    return Arguments(paths=parsed["config"], check_only=parsed["check"], flags=flags)


def _parse_tag(pair: str) -> tuple[str, str]:
    """Split a KEY=VALUE argument of --tag. Raises ArgumentTypeError, which argparse reports as a usage error."""
    key, equals, value = pair.partition("=")
    if not key or not equals:
        raise argparse.ArgumentTypeError(f"expected KEY=VALUE, not {pair!r}")
    return key, value
