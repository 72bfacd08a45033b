"""The record of the last accepted handlers. test_service.py covers its use by the service."""

from __future__ import annotations

import os

import pytest

from gossipd.daemon.handlers.service import accepted, lookup
from gossipd.daemon.handlers.service.accepted import AcceptedHandlers
from gossipd.daemon.handlers.service.protocol import Request

REQUEST = Request("x", variables={b"SERF_EVENT": b"user"})
HANDLER = '[[handler]]\non = ["user"]\nrun = "x"\ntimeout = "{}s"\n'


@pytest.fixture
def paths(tmp_path, monkeypatch):
    """Return a trusted settings directory with one handler, whose timeout is 5 s."""
    for module in (accepted, lookup):
        monkeypatch.setattr(module, "verify_owner", lambda path: None)
    (tmp_path / "a.toml").write_text(HANDLER.format(5))
    return [str(tmp_path)]


@pytest.mark.parametrize("error", ["[", 'rpc.read = ["no-such-user"]', f'node.tags = {{a = "{"x" * 600}"}}'])
def test_a_changed_handler_applies_only_while_the_daemon_could_reload(tmp_path, paths, error):
    AcceptedHandlers(paths, str(tmp_path / "record")).accept()
    handlers = AcceptedHandlers(paths, str(tmp_path / "record"))
    (tmp_path / "a.toml").write_text(HANDLER.format(9))
    assert handlers.find(REQUEST, os.getuid()).timeout_s == 9
    (tmp_path / "b.toml").write_text(error)
    assert handlers.find(REQUEST, os.getuid()).timeout_s == 5


def test_the_record_is_private_even_if_it_replaces_a_public_one(tmp_path, paths):
    record = tmp_path / "record"
    record.write_text("[]")
    record.chmod(0o644)
    AcceptedHandlers(paths, str(record)).accept()
    assert record.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("text", ["[", "[{}]", "[1]", '[{"filters": [], "colour": 1}]'])
def test_a_damaged_record_is_logged_but_a_missing_one_is_not(tmp_path, paths, caplog, text):
    AcceptedHandlers(paths, str(tmp_path / "record"))
    assert caplog.messages == []
    (tmp_path / "record").write_text(text)
    assert AcceptedHandlers(paths, str(tmp_path / "record")).find(REQUEST, os.getuid()).script == "x"
    assert "ignoring the record" in caplog.text


def test_handlers_that_cannot_be_recorded_are_logged_and_kept_in_memory(tmp_path, paths, caplog):
    handlers = AcceptedHandlers(paths, str(tmp_path / "a.toml" / "record"))
    handlers.accept()
    assert f"cannot write {tmp_path}/a.toml/record" in caplog.text
    (tmp_path / "a.toml").write_text("[")
    assert handlers.find(REQUEST, os.getuid()).script == "x"
