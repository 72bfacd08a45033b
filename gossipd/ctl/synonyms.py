"""What people type who know other programs, and what it is called here."""

from __future__ import annotations

from shlex import join

ARGUMENTS = "{}"  # stands for the arguments that were typed
CALLED = {
    # word: command to type
    **dict.fromkeys(["list", "ls", "nodes", "peers", "node", "member", "cluster"], "gossipctl members {}"),
    **dict.fromkeys(["show", "describe", "get", "why", "explain"], "gossipctl members {}"),
    **dict.fromkeys(
        ["health", "check", "doctor", "diagnose", "wrong", "problems", "troubles", "errors", "alerts"],
        "gossipctl status",
    ),
    **dict.fromkeys(["top", "watch"], "gossipctl members --watch"),
    **dict.fromkeys(["logs", "log", "journal"], "journalctl -u gossipd"),
    "history": "gossipctl events --since yesterday",
    "tail": "gossipctl events",
    "rename": "hostnamectl set-hostname NAME; systemctl restart gossipd",
    "ping": "gossipctl reachability",
    **dict.fromkeys(["remove", "rm", "delete", "kick"], "gossipctl forget {}"),
    **dict.fromkeys(["send", "emit", "trigger"], "gossipctl event {}"),
    **dict.fromkeys(["config", "settings", "configuration"], "gossipctl info --settings"),
    **dict.fromkeys(["stats", "agent"], "gossipctl info"),
    "version": "gossipctl --version",
    "tag": "gossipctl tags set {}",
    **dict.fromkeys(["key", "encryption"], "gossipctl keys {}"),
    "restart": "systemctl restart gossipd",
    "start": "systemctl start gossipd",
    "stop": "systemctl stop gossipd",
}
RUN = ("exec", "run", "ssh", "shell")


def meant(words: list[str]) -> str:
    """One line that says what to type instead of these words, "" if it is not known."""
    word, *arguments = words
    if word in RUN:
        return (
            f"gossipctl {word} does not exist: members run only what their handlers allow. "
            "With a handler for query:NAME, type: gossipctl query NAME; man gossipd-handlers shows how"
        )
    command = CALLED.get(word)
    if command is None:
        return ""
    return f"unknown command {word!r}; type: {command.replace(ARGUMENTS, join(arguments)).strip()}"
