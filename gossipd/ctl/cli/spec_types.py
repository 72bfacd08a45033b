"""The classes in which `spec.py` describes gossipctl's commands and options.

They are plain classes because importing `dataclasses` or `enum` would slow down every start of gossipctl.
"""

from __future__ import annotations

# The kinds of option, which say what a repetition means.
FLAG = "flag"  # It takes no value, so a repetition changes nothing.
LIST = "list"  # The values add up, in their order. Options that guard or act are of this kind.
SINGLE = "single"  # Another value is an error, because the option selects what is written or run.
OVERRIDE = "override"  # The last value wins, with a warning, because the user may expect both to count.
LAST = "last"  # The last value wins. This suits formats, limits and times.

# The values of --output.
TABLE = "table"
WIDE = "wide"
NAME = "name"
JSON = "json"
JSONL = "jsonl"
TEXT = "text"
FOLD = "fold"
JSON_FORMATS = (JSON, JSONL)

# Completion hints: complete the word with names of members, of services, of this node's services, of jobs,
# of checks, or of files.
MEMBERS = "members"
SERVICES = "services"
OWN_SERVICES = "own services"
JOBS = "jobs"
CHECKS = "checks"
FILES = "files"


class Option:
    """A command-line option.

    `names` holds its spellings, separated by spaces and with the long one last: "-o --output". `metavar` stands for
    its value in the help. `choices`, if given, lists all valid values. `hint` is what shell completion offers: one of
    the hints above or a tuple of words, by default the choices.

    With `may_be_empty`, an empty value selects the default. Options that limit the effect of a command must not allow
    this, because an empty value usually comes from an unset shell variable.

    An option `widens` a command if it lifts a safeguard or extends the effect. It is not suggested for an unknown one.
    """

    def __init__(
        self,
        names: str,
        metavar: str,
        help: str,
        kind: str,
        choices: tuple[str, ...] = (),
        hint: str | tuple[str, ...] = "",
        may_be_empty: bool = False,
        widens: bool = False,
    ) -> None:
        self.names = names.split()
        self.metavar = metavar
        self.help = help
        self.kind = kind
        self.choices = choices
        self.hint = hint or choices
        self.may_be_empty = may_be_empty
        self.widens = widens

    @property
    def key(self) -> str:
        """The key under which `Arguments` stores the option's value: "rpc_addr" for "--rpc-addr"."""
        return self.names[-1].lstrip("-").replace("-", "_")

    @property
    def json_choice(self) -> str:
        """The first of the choices that is a JSON format, or "" if there is none."""
        for choice in self.choices:
            if choice in JSON_FORMATS:
                return choice
        return ""


class Command:
    """A gossipctl command, such as `members`.

    `module` names the module below `gossipd.ctl.commands` whose `run` function implements the command, if that is not
    its own name. `arguments` is the synopsis of its positional arguments, of which it takes `min_arguments` unless
    `max_arguments` allows more. `hint` is what shell completion offers for them, such as MEMBERS.
    A command that can write JSON automatically gets the option --json. With the flag whose key is `preview`, it
    only reads, so its SINGLE options behave like OVERRIDE.
    """

    def __init__(
        self,
        name: str,
        summary: str,
        *,
        module: str = "",
        arguments: str = "",
        min_arguments: int = 0,
        max_arguments: int = 0,
        options: tuple[Option, ...] = (),
        hint: str | tuple[str, ...] = "",
        preview: str = "",
    ) -> None:
        self.name = name
        self.summary = summary
        self.module = module or name
        self.arguments = arguments
        self.min_arguments = min_arguments
        self.max_arguments = max_arguments or min_arguments
        self.options = options
        self.hint = hint
        self.preview = preview
        for option in options:
            if option.choices and (json_choice := option.json_choice):
                self.options += (Option("--json", "", f"the same as -o {json_choice}", FLAG),)
