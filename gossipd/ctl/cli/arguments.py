"""The command-line parser of gossipctl.

Options may come before the command, after it, or between its arguments. The parser is hand-written because importing
`argparse` would double the run time of `gossipctl members`, and because the table that drives it (`spec.py`) also
generates the help, the manual page and shell completion.
"""

from __future__ import annotations

from gossipd.base.text import format_duration
from gossipd.ctl.cli.spec import COMMANDS, GLOBAL_OPTIONS
from gossipd.ctl.cli.spec_types import FLAG, JSON_FORMATS, LIST, OVERRIDE, SINGLE, Command, Option

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

TIMEOUT_MIN_S = 0.001  # a time limit of 0 would mean that there is none
DURATION_MAX_S = 1e9  # about 31 years; longer durations overflow the system's timers
# Nobody waits this long for a query, so in `query report --timeout 5 day`, the last word is the payload.
IMPLAUSIBLE_S = 86_400.0

# These commands send the signed query exec.
EXEC_COMMANDS = ("exec", "copy", "apply", "running", "cancel")
# Commands that do harm if they select the wrong members. Their filters are checked more strictly.
STRICT_FILTER_COMMANDS = ("query", "render", *EXEC_COMMANDS)

# Commands whose arguments are arbitrary text, and are therefore not checked for mangled options.
FREE_TEXT_COMMANDS = ("accept", "respond", "tags")


class CommandLineError(Exception):
    """An error that ends gossipctl. The `command` that it recommends, if any, follows its `text` in one piece."""

    def __init__(self, text: str, command: str = "") -> None:
        super().__init__(f"{text} {command}" if command else text)
        self.text = text
        self.command = command


class UsageError(CommandLineError):
    """The command line is invalid."""


class Arguments:
    """A parsed command line.

    `command` is None if no command was given. `words` holds the positional arguments, and `values` the options by
    `Option.key`. Warnings are collected in `warnings`, and also passed to `on_warning` unless that is None.
    `has_literal_words` is True if the last of the `words` came after `--`. `replaced` has each option's values that a
    later one has replaced.
    """

    def __init__(self, on_warning: Callable[[str, str], None] | None = None) -> None:
        self.command: Command | None = None
        self.words: list[str] = []
        self.has_literal_words = False
        self.values: dict[str, str | bool | list[str]] = {}
        self.replaced: dict[Option, list[str]] = {}
        self.warnings: list[str] = []
        self.has_list_as_filter = False
        self._on_warning = on_warning

    @property
    def name(self) -> str:
        """The name of the command, or "" if no command was given."""
        return self.command.name if self.command else ""

    @property
    def json(self) -> bool:
        """True if the command line asks for JSON or JSON Lines output."""
        return self.text("output") in JSON_FORMATS

    def text(self, key: str) -> str:
        """Return the value of the option `key`, or "" if it was not given."""
        value = self.values.get(key, "")
        assert isinstance(value, str)
        return value

    def flag(self, key: str) -> bool:
        """Return True if the flag `key` was given."""
        return self.values.get(key, False) is True

    def texts(self, key: str) -> list[str]:
        """Return all values of the option `key`."""
        value = self.values.get(key, [])
        assert not isinstance(value, bool)
        return value if isinstance(value, list) else [value]

    def integer(self, key: str, *, default: int, minimum: int, maximum: int) -> int:
        """Return the option `key` as an integer, or `default` if absent. Raises UsageError if it is out of range."""
        text = self.text(key)
        if not text:
            return default
        return parse_integer(text, f"option --{key.replace('_', '-')}", minimum, maximum)

    def seconds(
        self,
        key: str,
        default: float,
        *,
        minimum: float = TIMEOUT_MIN_S,
        maximum: float = DURATION_MAX_S,
        require_unit: bool = False,
    ) -> float:
        """Return the option `key`, a duration such as "1.5", "2m" or "1h 30min", in seconds, or `default` if absent.

        Raises UsageError if it is malformed or out of range. `require_unit` is as for `parse_duration`.
        """
        text = self.text(key)
        if not text:
            return default
        from gossipd.model.durations import parse_duration

        value_s = parse_duration(text, require_unit=require_unit)
        # "1h30" may be meant as 90 minutes. A time limit that ends early does no harm, unlike a delay that does.
        is_delay = key == "pause" or (self.name, key) == ("drain", "wait")
        if value_s is None and not (require_unit or is_delay) and text[-1].isdigit():
            if value_s := parse_duration(f"{text}s"):
                self.warn(f"option --{key}: the last number of {text!r} has no unit, and counts as seconds")
        if value_s is None:
            error = f"is not a duration{' with a unit,' if require_unit else ''} such as 90s, 5m, 1h30m or 2d"
        elif value_s < minimum:
            error = f"is too short; the minimum is {minimum:g}s"
        elif value_s > maximum:
            error = f"is too long; the maximum is {format_duration(maximum)}"
        else:
            return value_s
        raise UsageError(f"option --{key.replace('_', '-')}: {text!r} {error}")

    def service(self) -> str:
        """Return the value of --service, or "" if it was not given. Raises UsageError if no service can have it."""
        name = self.text("service")
        return service_name(name, "--service") if name else ""

    def shell_warnings(self) -> list[str]:
        """Return a warning for each of the options --check and --reload whose command /bin/sh would misread."""
        from gossipd.model.commands.file_checks import check_warning
        from gossipd.model.commands.shell import REDIRECTION_WARNING, is_command_misread

        warnings = [warning for command in self.texts("check") if (warning := check_warning(command))]
        if any(map(is_command_misread, self.texts("reload"))):
            warnings.append(f"--reload {REDIRECTION_WARNING}")
        return warnings

    def tag_filters(self, *extra: str) -> dict[str, str]:
        """Return the regular expression for each tag, from all `--tag KEY=REGEX` options and the `extra` filters.

        Raises UsageError if a filter is malformed, or if one tag has two different expressions.
        """
        tags: dict[str, str] = {}
        for text in (*self.texts("tag"), *extra):
            key, equals, expression = text.partition("=")
            if not equals or not key:
                raise UsageError(f"option --tag: {text!r} is not KEY=REGEX")
            if not _is_plain(text):
                self.validate_filter("--tag", key, expression)
            if not expression and self.name in STRICT_FILTER_COMMANDS:
                empty = f"option --tag: the value of {key} is empty; for members without this tag: --tag '{key}=^$'"
                if self.name in ("render", *EXEC_COMMANDS) or self.text("batch"):
                    raise UsageError(empty)
                self.warn(empty)  # not an error, because scripts select the members without the tag this way
            if tags.setdefault(key, expression) != expression:
                raise UsageError(
                    f"option --tag: {key} is given twice; for either value: --tag '{key}={tags[key]}|{expression}'"
                )
        return tags

    def validate_filter(self, option: str, key: str, expression: str) -> None:
        """Warn if the regular expression given to `option` looks like a comma-separated list.

        `key` is the tag name, or "" for other filters. For the commands in STRICT_FILTER_COMMANDS, raises UsageError if
        the key or the expression begins or ends with a stray space or quote.
        """
        from gossipd.ctl.cli.mistakes import filters_for_list, stray_character

        if self.name in STRICT_FILTER_COMMANDS and (stray := stray_character(key) or stray_character(expression)):
            raise UsageError(f"option {option}: {f'{key}={expression}'!r} begins or ends with a stray {stray!a}")
        if corrected := filters_for_list(option, key, expression):
            self.has_list_as_filter = True
            given = f"{key}={expression}" if key else expression
            self.warn(
                f"{option} {given!r} is one regular expression, not a list. For a comma, write \\, and for a list:",
                corrected,
            )

    def validate_names(self, names: Iterable[str], option: str = "") -> None:
        """Warn about each of the unmatched `names` that looks like a comma-separated list.

        If the names are values of an `option`, raises UsageError for one that begins or ends with a stray space or
        quote.
        """
        for name in sorted(name for name in names if not _is_plain(name)):
            from gossipd.ctl.cli.mistakes import separate_names, stray_character

            if option and (stray := stray_character(name)):
                raise UsageError(f"option {option}: {name!r} begins or ends with a stray {stray!a}")
            if several := separate_names(name, option):
                self.warn(f"{name!r} is treated as one name; for several, write:", several)

    def warn(self, text: str, command: str = "") -> None:
        """Report a probable error in the command line, unless the same warning was already reported."""
        warning = f"{text} {command}" if command else text
        if warning not in self.warnings:
            self.warnings.append(warning)
            if self._on_warning is not None:
                self._on_warning(f"warning: {text}", command)


def service_name(name: str, option: str) -> str:
    """Return `name`, a value of `option`. Raises UsageError if no service can have it."""
    from gossipd.model.services.tags import NAME_LENGTH_MAX, is_service_name

    if not is_service_name(name):
        raise UsageError(
            f"option {option}: {name!a} is not the name of a service, which has up to {NAME_LENGTH_MAX} "
            "lower-case letters, digits and inner dashes"
        )
    return name


def _is_plain(word: str) -> bool:
    """Return True if `word` has no character that `mistakes` looks for, so that module need not be loaded."""
    return word.isascii() and word.isprintable() and "--" not in word and not set(word) & set(" ,'\"`")


def parse(argv: list[str], on_warning: Callable[[str, str], None] | None = None) -> Arguments:
    """Parse the command line `argv`, without the program name. Raises UsageError if it is invalid.

    With --help or --version, the command and its arguments are not checked and may be missing. `on_warning` is as for
    `Arguments`.
    """
    arguments = Arguments(on_warning)
    known = options_of(None)
    rest = iter(argv)
    literal: list[str] = []
    option: Option | None = None
    after_options: list[tuple[Option, str]] = []  # each argument that directly follows an option
    for word in rest:
        previous_option = option
        option = None
        if word == "--":
            literal += rest
        elif word.startswith("-") and word != "-":
            option = _parse_option(word, rest, known, arguments)
        elif arguments.command is None and not arguments.words and word in COMMANDS:
            arguments.command = COMMANDS[word]
            known = options_of(arguments.command)
        elif arguments.name == "exec" and word != "-" and not arguments.flag("help"):
            if previous_option:
                _reject_split_value(previous_option, word, arguments)
            # In `exec reboot --node web1` or `exec df -h`, the option could belong to either program.
            raise UsageError(
                f"exec: unexpected argument {word!a}; write -- before the command, and gossipctl's own options "
                "before that, as in:",
                "gossipctl exec --node web1 -- uptime",
            )
        else:
            arguments.words.append(word)
            if previous_option:
                after_options.append((previous_option, word))
    words_before_separator = arguments.words
    arguments.words = words_before_separator + literal
    arguments.has_literal_words = bool(literal)
    if not arguments.flag("help") and not arguments.flag("version"):
        _reject_mangled([*words_before_separator, *arguments.texts("node"), *arguments.texts("tag")], known, arguments)
        if arguments.command is None or len(arguments.words) > arguments.command.min_arguments:
            for option, word in after_options:
                _reject_split_value(option, word, arguments)
        _validate_argument_count(arguments)
        _report_replaced_values(arguments)
        for key in ("name", "status"):
            if not _is_plain(arguments.text(key)):
                arguments.validate_filter(f"--{key}", "", arguments.text(key))
    return arguments


def _report_replaced_values(arguments: Arguments) -> None:
    """Warn or raise UsageError, as its kind requires, for each option that has several different values."""
    assert arguments.command is not None
    for option, earlier in arguments.replaced.items():
        last = arguments.text(option.key)
        if dropped := ", ".join(repr(value) for value in dict.fromkeys(earlier) if value != last):
            text = f"option {option.names[-1]} is given twice, but takes only one value"
            if option.kind == SINGLE and not arguments.flag(arguments.command.preview):
                raise UsageError(f"{text}, not {dropped} and {last!r}")
            arguments.warn(f"{text}: using {last!r}, and ignoring {dropped}")


def _reject_split_value(option: Option, word: str, arguments: Arguments) -> None:
    """Raise UsageError if the argument `word` looks like the rest of the value before it, as in `--pause 2 min`."""
    if option.metavar in ("DURATION", "TIME"):
        from gossipd.model.durations import continues_duration

        is_time_limit = option.key == "timeout" or (arguments.name, option.key) == ("query", "wait")
        limit_s = IMPLAUSIBLE_S if is_time_limit else DURATION_MAX_S
        is_split = continues_duration(arguments.text(option.key), word, limit_s)
    else:
        is_split = option.metavar == "N" and word in ("%", "percent")
    if is_split:
        raise UsageError(
            f"option {option.names[-1]}: {word!r} looks like the rest of {arguments.text(option.key)!r}: write the "
            "value without a space. To pass it as text, write -- before it"
        )


def _reject_mangled(words: list[str], known: dict[str, Option], arguments: Arguments) -> None:
    """Raise UsageError if one of `words` contains an option that was mangled by typing or pasting."""
    for word in words:
        if not _is_plain(word) and arguments.name not in FREE_TEXT_COMMANDS:
            from gossipd.ctl.cli.mistakes import find_mangled_option

            names = [name.removeprefix("--") for name in known if name.startswith("--")]
            # `event` rejects a correctly typed --node, so it must not accept a pasted one as its payload either.
            strict = arguments.name in STRICT_FILTER_COMMANDS or (arguments.name == "event" and not word.isascii())
            if option := find_mangled_option(word, names, find_selectors=strict):
                raise UsageError(
                    f"{word!a} looks like the option {option}, mangled by typing or pasting: retype it "
                    "with plain hyphens and spaces. To pass it as text, write -- before it"
                )


def options_of(command: Command | None) -> dict[str, Option]:
    """Return the options that are valid for `command`, by spelling. Its own options override the global ones."""
    options = (*GLOBAL_OPTIONS, *(command.options if command else ()))
    return {name: option for option in options for name in option.names}


def _parse_option(word: str, rest: Iterator[str], known: dict[str, Option], arguments: Arguments) -> Option:
    """Store the option `word` in `arguments` and return it. Its value may be taken from `rest`. Raises UsageError."""
    name, equals, value = word.partition("=")
    if not word.startswith("--"):
        name = word[:2]
        value = word[2:].removeprefix("=")  # -ojson, -o json, -o=json
        equals = word[2:]
    option = known.get(name)
    if option is None:
        if arguments.command is None and any(name in options_of(command) for command in COMMANDS.values()):
            raise UsageError(f"option {name} must follow the command")
        from gossipd.ctl.cli.suggestions import unknown_option

        raise UsageError(unknown_option(name, known))
    if option.kind == FLAG:
        if equals:
            raise UsageError(f"option {name} takes no value")
        arguments.values[option.key] = True
        if option.key == "json":
            arguments.values["output"] = known["--output"].json_choice
        return option
    if not equals:
        given = next(rest, None)
        # If another option follows, the value was probably an empty, unquoted shell variable.
        if given is None or given.partition("=")[0] in known:
            raise UsageError(f"option {name} needs a value: {name} {option.metavar}")
        value = given
    if not value.strip() and not option.may_be_empty:
        raise UsageError(f"option {name} has an empty value: {name} {option.metavar}")
    if option.choices and value not in option.choices:
        raise UsageError(f"option {name}: {value!r} is not one of {', '.join(option.choices)}")
    if option.kind in (SINGLE, OVERRIDE) and (earlier := arguments.text(option.key)):
        arguments.replaced.setdefault(option, []).append(earlier)
    arguments.values[option.key] = [*arguments.texts(option.key), value] if option.kind == LIST else value
    return option


def _validate_argument_count(arguments: Arguments) -> None:
    """Raise UsageError if the command is missing or unknown, or has too few or too many arguments."""
    command = arguments.command
    count = len(arguments.words)
    if command is None:
        if count:
            raise unknown_command_error(arguments.words)
        raise UsageError("no command given")
    if count < command.min_arguments:
        raise UsageError(f"{command.name} needs {command.arguments}")
    if count > command.max_arguments:
        raise UsageError(f"{command.name}: unexpected argument {arguments.words[command.max_arguments]!r}")


def unknown_command_error(words: list[str]) -> UsageError:
    """Return the error for an unknown command, with a suggestion if possible. `words` includes its arguments."""
    from gossipd.ctl.cli.suggestions import unknown_command

    return UsageError(*unknown_command(words))


def parse_integer(text: str, name: str, minimum: int, maximum: int) -> int:
    """Return `text` as an integer. Raises UsageError, prefixed with `name`, if it is not one or is out of range."""
    if not text.isdecimal() or len(text) > len(str(maximum)) or not minimum <= int(text) <= maximum:
        raise UsageError(f"{name}: {text!r} is not an integer from {minimum} to {maximum}")
    return int(text)
