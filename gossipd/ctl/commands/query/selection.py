"""Selects the members of a query from --node, --exclude, --tag and --service, and catches mistakes in those options."""

from __future__ import annotations

from gossipd.client.blocking import Client
from gossipd.client.operations.targets import Targets
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.query.nodes import NodeList
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.member_names import suggest_members
from gossipd.ctl.text.names import names_in_sentence
from gossipd.ctl.text.progress import Progress


def select_targets(options: QueryOptions, client: Client) -> Targets:
    """Return the selected members, with a warning for each probable mistake. Raises UsageError or ClientError."""
    arguments = options.arguments
    members = client.members(unlisted=True, missing=True)
    known = {member.name for member in members}
    included = NodeList("--node", arguments.texts("node"), known)
    excluded = NodeList("--exclude", arguments.texts("exclude"), known)
    if excluded.unmatched:  # the member that was meant would run the script
        unknown = names_in_sentence(excluded.unmatched)
        raise UsageError(f"option --exclude: no member is named {unknown}{suggest_members(excluded.unmatched, known)}")
    targets = Targets(members, included.names, options.tags, excluded=set(excluded.names), named=included.named)
    if options.is_exec:
        _reject_untagged_members(targets)
    elif arguments.words[1:] and not arguments.has_literal_words and (included.names or excluded.names):
        _reject_exclusion_as_payload(arguments.words[1], targets.alive, excluded.names)
    if targets.filter_error and (excluded.names or arguments.flag("dry_run")):
        raise UsageError(f"option --tag: cannot determine which members match: {targets.filter_error}")
    with Progress(None):
        _warn_of_selection(arguments, options, targets, included.unmatched)
        if gaps := excluded.named - known:
            arguments.warn(f"option --exclude: no member is named {names_in_sentence(gaps)}")
    if targets.filter_error and options.plan:
        raise UsageError(f"option --batch: cannot determine which members match: {targets.filter_error}")
    if targets.filter_error and options.is_signed:
        raise UsageError(
            f"option --tag: cannot determine which members match, and a signature names them: {targets.filter_error}"
        )
    return targets


def _reject_exclusion_as_payload(payload: str, selected: list[str], excluded: list[str]) -> None:
    """Raise UsageError if the shell has split a list, as in `--exclude web1 web2` or `--node 'web*' !web2`."""
    name = payload.removeprefix("!")
    if name in selected and (excluded or name != payload):
        raise UsageError(
            f"{payload!r} would be the payload; if it is, write -- before it. To leave members out, write",
            "--exclude NAME,NAME",
        )


def _reject_untagged_members(targets: Targets) -> None:
    """Raise UsageError if a filter such as role=.* would run the command on a member without the tag."""
    untagged = targets.selected_by_accident()
    if names := [name for name in targets.alive if name in untagged]:
        from shlex import quote

        from gossipd.model.services.tags import SERVICE_PREFIX

        tag = untagged[names[0]]
        service = tag.removeprefix(SERVICE_PREFIX)
        raise UsageError(
            f"option --tag: {f'{tag}={targets.tags[tag]}'!r} selects every member, "
            "because a missing tag counts as empty; for those that have the tag, write",
            f"--tag {quote(f'{tag}=.+')}" if service == tag else f"--service {quote(service)}",
        )


def _warn_of_selection(arguments: Arguments, options: QueryOptions, targets: Targets, unmatched: list[str]) -> None:
    """Warn of probable errors in --node and --tag."""
    warning_count = len(arguments.warnings)
    arguments.validate_names(targets.unknown_names, "--node")
    is_explained = len(arguments.warnings) > warning_count
    suggestion = suggest_members(unmatched, targets.member_names) if unmatched and not is_explained else ""
    if suggestion:
        arguments.warn(f"no member is named {names_in_sentence(targets.unknown_names)}{suggestion}")
    elif targets.unknown_names and options.changes_members:
        arguments.warn(f"no member is named {names_in_sentence(targets.unknown_names)}; see:", "gossipctl members")
    if targets.filtered_out and not targets.filter_error:
        filters = " or ".join(f"--{key}" for key in ("tag", "service") if key in arguments.values)
        arguments.warn(f"not queried, because {filters} does not match: {names_in_sentence(targets.filtered_out)}")
