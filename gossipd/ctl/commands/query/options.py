"""Checks the options of `gossipctl query` and `gossipctl exec`, before anything is read, signed or sent."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, UsageError

BATCH_MAX = 65536  # the upper limit of --batch N


class QueryOptions:
    """The options that decide which members get a query, when they get it, and what counts as success.

    `batch` is the text of --batch, or "". `pause_s` and `wait_s` are None if their options are absent. The constructor
    raises UsageError.
    """

    def __init__(self, arguments: Arguments) -> None:
        self.is_exec = arguments.name == "exec"
        self.is_signed = self.is_exec or arguments.flag("sign") or bool(arguments.text("key"))
        # A command has not run on a member without a handler, so exec must not report success for it.
        self.requires_handler = self.is_exec or arguments.flag("require_handler")
        self.tags = arguments.tag_filters()
        self.batch = arguments.text("batch")
        self.pause_s = self._batch_duration(arguments, "pause")
        self.wait_s = self._batch_duration(arguments, "wait")
        if self.batch:
            self.batch_size(1)
        if arguments.flag("no_ack"):
            for key in ("batch", "require_handler", "sign", "key"):
                if key in arguments.values:
                    raise UsageError(f"--{key.replace('_', '-')} and --no-ack cannot be combined")
        if arguments.text("output_dir") and arguments.text("output"):
            raise UsageError("--output-dir and --output cannot be combined")

    @property
    def is_paced(self) -> bool:
        """True if --pause or --wait was given."""
        return self.pause_s is not None or self.wait_s is not None

    def batch_size(self, member_count: int) -> int:
        """Return the members per batch: the number given to --batch, or its percentage rounded up."""
        is_percentage = self.batch.endswith("%")
        number = self.batch.removesuffix("%")
        maximum = 100 if is_percentage else BATCH_MAX
        if not (number.isascii() and number.isdigit() and len(number) < 9 and 0 < int(number) <= maximum):
            raise UsageError(
                f"option --batch: {self.batch!r} is not a number of members like 2, or a percentage like 25%"
            )
        return max((member_count * int(number) + 99) // 100, 1) if is_percentage else int(number)

    def _batch_duration(self, arguments: Arguments, key: str) -> float | None:
        """Return the value of --pause or --wait in seconds, or None if it is absent."""
        if not arguments.text(key):
            return None
        if not self.batch:
            raise UsageError(
                f"option --{key} needs --batch, because all members would otherwise run the script at once; "
                "for one member at a time, add --batch 1"
            )
        return arguments.time_span(key, 0.0)
