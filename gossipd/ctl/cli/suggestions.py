"""Suggests the right command or option after a typing error, or for a name from another tool, such as `ls`."""

from __future__ import annotations

from difflib import get_close_matches
from shlex import join

from gossipd.ctl.cli.spec import COMMANDS
from gossipd.ctl.cli.spec_types import Option

OPTION_SIMILARITY_MIN = 0.8  # --tga still finds --tag, but --include does not find --exclude
ARGUMENTS = "{}"  # in a suggestion, stands for the arguments that the user gave

# The command line to suggest for each unknown command.
SUGGESTIONS = {
    **dict.fromkeys(["list", "ls", "nodes", "peers", "node", "member", "cluster"], "gossipctl members {}"),
    **dict.fromkeys(["show", "describe", "get", "why", "explain"], "gossipctl members {}"),
    **dict.fromkeys(
        ["health", "check", "doctor", "diagnose", "wrong", "problems", "troubles", "errors", "alerts"],
        "gossipctl status",
    ),
    **dict.fromkeys(["top", "watch"], "gossipctl members --watch"),
    **dict.fromkeys(["logs", "log", "journal"], "journalctl -u gossipd"),
    **dict.fromkeys(["service", "catalog", "backends", "instances"], "gossipctl services {}"),
    **dict.fromkeys(["maint", "maintenance", "cordon"], "gossipctl drain {}"),
    **dict.fromkeys(["uncordon", "resume"], "gossipctl undrain {}"),
    **dict.fromkeys(["mute", "snooze", "downtime"], "gossipctl silence add {}"),
    **dict.fromkeys(["unmute", "unsilence"], "gossipctl silence end {}"),
    "history": "gossipctl events --since yesterday",
    "tail": "gossipctl events",
    "rename": "hostnamectl set-hostname NAME; systemctl restart gossipd",
    "ping": "gossipctl reachability",
    **dict.fromkeys(["remove", "rm", "delete", "kick"], "gossipctl forget {}"),
    **dict.fromkeys(["send", "emit", "trigger"], "gossipctl event {}"),
    **dict.fromkeys(["config", "settings", "configuration"], "gossipctl info --settings"),
    **dict.fromkeys(["stats", "agent"], "gossipctl info"),
    # The arguments are not repeated: they may begin with a host, and a suggestion must not run on all members.
    **dict.fromkeys(["run", "ssh", "shell", "sh", "cmd", "execute"], "gossipctl exec --node NAME -- COMMAND"),
    "version": "gossipctl --version",
    "tag": "gossipctl tags set {}",
    **dict.fromkeys(["key", "encryption"], "gossipctl keys {}"),
    "restart": "systemctl restart gossipd",
    "start": "systemctl start gossipd",
    "stop": "systemctl stop gossipd",
}


def unknown_command(words: list[str]) -> tuple[str, str]:
    """Return the error for the unknown command and its arguments in `words`, and the command to run instead or ""."""
    word, *arguments = words
    if word in SUGGESTIONS:
        return f"unknown command {word!r}; run:", SUGGESTIONS[word].replace(ARGUMENTS, join(arguments)).strip()
    return _unknown_word("command", word, get_close_matches(word, COMMANDS)), ""


def unknown_option(word: str, known: dict[str, Option]) -> str:
    """Return the error for an unknown option, which suggests the one that was misspelled or abbreviated."""
    similar = [name for name in known if name.startswith(word)]
    similar += get_close_matches(word.lower(), known, cutoff=OPTION_SIMILARITY_MIN)
    is_negation = word.startswith(("--no-", "--not-"))  # --node is the opposite of --not-node
    safe = [name for name in similar[:1] if not known[name].widens and (not is_negation or name.startswith("--no-"))]
    return _unknown_word("option", word, safe)


def _unknown_word(noun: str, word: str, similar: list[str]) -> str:
    return f"unknown {noun} {word!r}" + (f"; did you mean {similar[0]}?" if similar else "")
