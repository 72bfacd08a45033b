"""Which of the configured handlers the service chooses for a request."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.service import lookup
from gossipd.daemon.handlers.service.protocol import Request
from gossipd.errors import ConfigError
from tests.unit.daemon.handlers.support import table


def request(kind: bytes = b"user", stdin: bytes = b"", user: str = "") -> Request:
    return Request("x", user, {b"SERF_EVENT": kind}, stdin)


def test_the_longest_timeout_wins_among_the_handlers_that_allow_the_request():
    allowing = [table("x", timeout_s=seconds) for seconds in (1, 3, 2)]
    others = [table("y"), table("x", user="ann"), table("x", ("query", ""))]
    assert lookup.choose_handler(others + allowing, request()) == allowing[1]
    assert lookup.choose_handler(others, request()) is None


@pytest.mark.parametrize(
    ("kind", "stdin", "allowed"),
    [
        (b"member-join", b"ann\t10.0.0.1\t\tpath=/a\nbea\t10.0.0.2\n", True),
        (b"member-join", b"ann\t10.0.0.1\nb;a\t10.0.0.2\n", False),
        (b"user", b"b;a", True),
        (b"query", b"b;a", True),
    ],
)
def test_only_the_names_in_a_member_event_must_be_safe(kind, stdin, allowed):
    assert lookup.allows(table("x", unsafe_names=False), request(kind, stdin)) == allowed
    assert lookup.allows(table("x", unsafe_names=True), request(kind, stdin))


def test_a_refusal_names_the_user_and_each_skipped_file_once(tmp_path):
    with pytest.raises(HandlerError, match='has this script and user = "ann" for this event') as caught:
        lookup.find_handler([str(tmp_path / "missing")] * 2, request(user="ann"))
    assert str(caught.value).count(f"skipped {tmp_path}/missing") == 1


@pytest.mark.parametrize(("signers", "wanted"), [("", "this script"), ("/keys", "this script with signers")])
def test_a_refusal_says_whether_the_handler_would_need_signers(tmp_path, signers, wanted):
    with pytest.raises(HandlerError) as caught:
        lookup.find_handler([str(tmp_path)], replace(request(), signers=signers))
    assert str(caught.value) == (
        f"no [[handler]] or [[job]] in {tmp_path} has {wanted} for this event; "
        "if you changed the handler, run: systemctl reload gossipd"
    )


def test_a_directory_that_cannot_be_listed_does_not_hide_the_handlers_in_later_ones(machine, monkeypatch):
    def config_files(path: str) -> list[str]:
        if path == "/closed":
            raise ConfigError("/closed: Permission denied")
        return [f"{path}/handlers.toml"]

    monkeypatch.setattr(lookup, "config_files", config_files)
    [handler], skipped = lookup.read_handlers(["/closed", str(machine.settings)])
    assert (handler.signers, skipped) == (str(machine.signers), ["/closed: Permission denied"])


def test_the_name_of_the_node_is_the_last_one_that_is_set_and_must_be_a_string(machine):
    machine.write(machine.settings / "tags.toml", "[node]\ntags = {role = 'web'}\n")
    assert lookup.configured_node_name([str(machine.settings)]) == "ann"
    machine.write(machine.settings / "z.toml", "[node]\nname = 7\n")
    with pytest.raises(ConfigError, match="z.toml: node.name is not a string"):
        lookup.configured_node_name([str(machine.settings)])


def test_a_loop_of_links_is_an_error_in_the_settings(tmp_path):
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(ConfigError, match="symbolic links"):
        lookup.verify_owner(str(tmp_path / "loop"))
