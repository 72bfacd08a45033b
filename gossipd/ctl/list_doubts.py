"""Tells whether the daemon's lists of services and jobs can be trusted."""

from __future__ import annotations

from gossipd.base.text import format_duration
from gossipd.client.blocking import Member
from gossipd.client.daemon_state import DaemonState


def doubt_about_list(state: DaemonState, members: list[Member]) -> str:
    """Return why the daemon's lists may lack entries or have outdated ones, or "" if there is no such reason."""
    if not state.is_gossipd:  # Serf's agent reports nothing about its list
        statuses = [member.status for member in members if member.name != state.name]
        return "this node reaches no other member" if "failed" in statuses and "alive" not in statuses else ""
    if state.isolated_s is not None:
        return f"this node is isolated, and no member has responded for {format_duration(state.isolated_s)}"
    if state.files_wait_until or state.is_adding_members:
        return "this node has not found all of its cluster yet"
    return ""
