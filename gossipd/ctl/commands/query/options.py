"""Turns the options of `gossipctl query`, `exec` and the like into values, before anything is read, signed or sent."""

from __future__ import annotations

import os

from gossipd.client.operations.query_sender import KEY_VARIABLE, Request
from gossipd.ctl.cli.arguments import EXEC_COMMANDS, Arguments, UsageError, service_name
from gossipd.ctl.cli.spec_types import TEXT

TYPE_CHECKING = False
if TYPE_CHECKING:  # it is slow to import, and most queries are not sent in batches
    from gossipd.client.operations.plan import Plan

RELAY_FACTOR_MAX = 255  # the protocol stores it in one byte


class QueryOptions:
    """The options that decide which members get a query, how and when they get it, and what counts as success.

    `plan` is None without --batch. `key_source` says where a key file would have been named. The constructor raises
    UsageError.
    """

    def __init__(self, arguments: Arguments) -> None:
        self.arguments = arguments
        self.is_exec = arguments.name in EXEC_COMMANDS
        self.is_signed = self.is_exec or arguments.flag("sign") or bool(arguments.text("key"))
        # A command has not run on a member without a handler, so exec must not report success for it.
        self.requires_handler = self.is_exec or arguments.flag("require_handler")
        self.ack = not arguments.flag("no_ack")
        self.tags = _read_filters(arguments)
        self.is_diff = arguments.flag("diff") or (arguments.name == "apply" and arguments.flag("dry_run"))
        self.is_dry_run = arguments.flag("dry_run") and not self.is_diff
        plan = _read_plan(arguments, self.requires_handler)
        self.plan = None if self.is_diff else plan  # a comparison changes nothing, so it needs no batches or pauses
        self.key_source = "--key" if arguments.text("key") else KEY_VARIABLE
        self._key_file = arguments.text("key") or os.environ.get(KEY_VARIABLE, "")
        self._relay_factor = arguments.integer("relay_factor", default=0, minimum=0, maximum=RELAY_FACTOR_MAX)
        self._timeout_s = arguments.seconds("timeout", default=0.0)  # 0 leaves the time limit to the daemon
        if not self.ack:
            for key in ("batch", "require_handler", "sign", "key"):
                if key in arguments.values:
                    raise UsageError(f"--{key.replace('_', '-')} and --no-ack cannot be combined")
        if arguments.text("output_dir") and arguments.text("output"):
            raise UsageError("--output-dir and --output cannot be combined")
        if arguments.flag("follow") and (arguments.text("output_dir") or arguments.text("output") not in ("", TEXT)):
            raise UsageError(
                "--follow prints lines of text, and cannot be combined with --output-dir or another format"
            )

    @property
    def changes_members(self) -> bool:
        """True if the query is signed or paced, which suggests that its script does more than read something."""
        return self.is_signed or (self.plan is not None and self.plan.is_paced)

    def request(self, name: str, payload: bytes | None) -> Request:
        """Return the request that sends the query `name` with these options."""
        return Request(
            name,
            payload,
            ack=self.ack,
            relay_factor=self._relay_factor,
            timeout_s=self._timeout_s,
            is_signed=self.is_signed,
            key_file=self._key_file,
        )


def _read_filters(arguments: Arguments) -> dict[str, str]:
    """Return the expression for each tag, from --tag and from --service, which selects the tag of a service."""
    tags = arguments.tag_filters()
    if service := arguments.service():
        from gossipd.model.services.tags import SERVICE_PREFIX

        if SERVICE_PREFIX + service in tags:
            raise UsageError(f"--service {service} and --tag {SERVICE_PREFIX}{service} cannot be combined")
        tags[SERVICE_PREFIX + service] = ".+"
    return tags


def _read_plan(arguments: Arguments, requires_handler: bool) -> Plan | None:
    """Return the values of --batch and the options that go with it, or None if they are absent."""
    pause_s = _read_pace(arguments, "pause")
    wait_s = _read_pace(arguments, "wait")
    batch = arguments.text("batch")
    is_forced = arguments.flag("force")
    keeps_order = arguments.flag("keep_order")
    names = (name.strip() for value in arguments.texts("accept_outage") for name in value.split(","))
    accepted = frozenset(service_name(name, "--accept-outage") for name in names)
    if (is_forced or accepted) and wait_s is None:
        option = "--force" if is_forced else "--accept-outage"
        raise UsageError(f"option {option} needs --wait, because it only changes which services the run waits for")
    ignored_jobs = frozenset(name.strip() for value in arguments.texts("ignore_job") for name in value.split(","))
    if ignored_jobs and wait_s is None:
        raise UsageError("option --ignore-job needs --wait, without which a run waits for no job")
    if keeps_order and not (batch and arguments.texts("node")):
        raise UsageError("option --keep-order needs --batch, and --node with the names in their order")
    if not batch:
        return None
    from gossipd.client.operations.plan import Plan, parse_batch
    from gossipd.model.services.tags import is_job_name

    if invalid := sorted(name for name in ignored_jobs if not is_job_name(name)):
        raise UsageError(
            f"option --ignore-job: {invalid[0]!r} is not the name of a job; for those, run:", "gossipctl jobs"
        )
    if own_job := os.environ.get("GOSSIPD_JOB"):  # It cannot end before the run that its script has started.
        ignored_jobs |= {own_job}
    try:
        size = parse_batch(batch)
    except ValueError as error:
        raise UsageError(f"option --batch: {error}") from None
    return Plan(*size, pause_s, wait_s, requires_handler, is_forced, keeps_order, accepted, ignored_jobs)


def _read_pace(arguments: Arguments, key: str) -> float | None:
    """Return the value of --pause or --wait in seconds, or None if it is absent."""
    if not arguments.text(key):
        return None
    if not arguments.text("batch"):
        raise UsageError(
            f"option --{key} needs --batch, because all members would otherwise run the script at once; "
            "for one member at a time, add",
            "--batch 1",
        )
    return arguments.seconds(key, 0.0, minimum=0)
