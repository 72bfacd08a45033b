"""The record of the last accepted handlers. test_service.py covers its use by the service."""

from __future__ import annotations

import os
from contextlib import nullcontext

import pytest

from gossipd.config import loader
from gossipd.daemon.handlers.launch.user import HandlerError, User
from gossipd.daemon.handlers.service import accepted, lookup
from gossipd.daemon.handlers.service.accepted import AcceptedHandlers
from gossipd.daemon.handlers.service.protocol import Request
from gossipd.daemon.handlers.signatures.claim import CannotVerify
from tests.unit.daemon.handlers.signing import handler_table

REQUEST = Request("x", variables={b"SERF_EVENT": b"user"})
QUERY = Request("x", variables={b"SERF_EVENT": b"query", b"SERF_QUERY_NAME": b"a"})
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


@pytest.mark.parametrize("text", ["[", "[{}]", "[1]", '["node_name"]', '[{"filters": [], "colour": 1}]'])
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


def test_a_new_handler_runs_even_if_another_file_is_invalid_and_is_recorded_if_it_is_the_first(tmp_path, paths):
    (tmp_path / "b.toml").write_text("[")
    handlers = AcceptedHandlers(paths, str(tmp_path / "record"))
    assert handlers.find(REQUEST, os.getuid()).timeout_s == 5
    handlers.accept()
    (tmp_path / "a.toml").write_text("[")
    assert handlers.find(REQUEST, os.getuid()).timeout_s == 5


@pytest.mark.parametrize("is_untrusted", [True, False], ids=["untrusted file", "error outside of handlers"])
def test_the_record_is_renewed_unless_an_invalid_file_may_hide_handlers(machine, is_untrusted):
    handlers = AcceptedHandlers([str(machine.settings)], str(machine.directory / "record"))
    handlers.accept()
    machine.configure(handler_table(signers="/new"))
    if is_untrusted:
        machine.not_roots.add(machine.settings / "node.toml")
    else:
        machine.write(machine.settings / "rpc.toml", 'rpc.read = ["no-such-user"]')
    handlers.accept()
    assert handlers.signers_files() == ["/new"]


def test_the_accepted_name_of_the_node_stands_in_while_the_settings_are_invalid(machine):
    machine.configure(handler_table("x"), handler_table("y", signers="/keys"))
    handlers = AcceptedHandlers([str(machine.settings)], str(machine.directory / "record"))
    handlers.accept()
    machine.not_roots.add(machine.settings / "node.toml")
    assert (handlers.node_name(), handlers.signers_files()) == ("ann", ["/keys"])
    handlers.accept()
    with pytest.raises(CannotVerify, match="the name of this node is unknown"):
        handlers.node_name()


ON_USER, ON_QUERY = handler_table("x", "user"), handler_table("x", "query:a")
ON_BOTH = "[[handler]]\non = ['user', 'query:a']\nrun = 'x'\n"
SIGNED_X, SIGNED_Y = (handler_table(script, "query:b", signers="/keys") for script in "xy")


@pytest.mark.parametrize(
    ("before", "after", "asked", "is_refused"),
    [
        pytest.param(ON_USER, SIGNED_X, REQUEST, True, id="the script has gained signers"),
        pytest.param(ON_USER, SIGNED_Y + SIGNED_X + SIGNED_Y, REQUEST, True, id="it is one of several"),
        pytest.param(ON_QUERY + SIGNED_Y, SIGNED_Y * 2, QUERY, True, id="a second key in one file counts"),
        pytest.param(ON_USER, SIGNED_Y, REQUEST, False, id="another script has"),
        pytest.param(ON_USER, handler_table("x", "query:b"), REQUEST, False, id="no script has"),
        pytest.param(ON_USER + SIGNED_X, SIGNED_X, REQUEST, False, id="the script had them before"),
        pytest.param(ON_BOTH, SIGNED_Y, QUERY, True, id="a new key counts for every handler of queries"),
        pytest.param(ON_QUERY + SIGNED_Y, SIGNED_Y, QUERY, False, id="an old key does not"),
        pytest.param(ON_QUERY + "signers = '/a'", SIGNED_X + SIGNED_Y, QUERY, False, id="the handler has signers"),
    ],
)
def test_an_accepted_handler_stands_in_unless_it_may_have_gained_signers(
    tmp_path, paths, before, after, asked, is_refused
):
    (tmp_path / "a.toml").write_text(before)
    handlers = AcceptedHandlers(paths, str(tmp_path / "record"))
    handlers.accept()
    (tmp_path / "a.toml").write_text("[")
    (tmp_path / "b.toml").write_text(after)
    with pytest.raises(CannotVerify, match="may require a signature") if is_refused else nullcontext():
        assert handlers.find(asked, os.getuid()).script == "x"


def test_one_file_that_the_daemon_may_not_read_keeps_the_accepted_handler_in_force(tmp_path, paths, monkeypatch):
    handlers = AcceptedHandlers(paths, str(tmp_path / "record"))
    handlers.accept()
    (tmp_path / "a.toml").write_text(HANDLER.format(9))
    (tmp_path / "a.toml").chmod(0o644)
    (tmp_path / "b.toml").touch(0o600)
    monkeypatch.setattr(User, "may_read", lambda user, file: bool(file.st_mode & 0o004))
    assert handlers.find(REQUEST, os.getuid()).timeout_s == 5


@pytest.mark.parametrize(
    ("text", "counts"),
    [
        (b'\t"signers"\t= "/keys"', True),
        (b"'signers'='/k\xffys'", True),
        (b"handler = [{signers = '/keys'}]", True),
        (b"handler = [{run = 'x', signers = '/keys'}]", True),
        (b'signers = """/keys"""', True),
        (b'signers = ""', False),
        (b"signers = ''", False),
        (b"# signers = '/keys'", False),
        (b"cosigners = '/keys'", False),
    ],
)
def test_signers_in_an_invalid_file_count_however_they_are_written_unless_they_are_empty(tmp_path, paths, text, counts):
    (tmp_path / "a.toml").write_text(ON_QUERY)
    handlers = AcceptedHandlers(paths, str(tmp_path / "record"))
    handlers.accept()
    (tmp_path / "a.toml").write_bytes(b"[\n" + text)
    with pytest.raises(CannotVerify) if counts else nullcontext():
        assert handlers.find(QUERY, os.getuid()).script == "x"


def test_settings_that_cannot_be_read_hide_no_signers_in_later_files(tmp_path, paths):
    (tmp_path / "a.toml").write_text(ON_QUERY)
    AcceptedHandlers(paths, str(tmp_path / "record")).accept()
    handlers = AcceptedHandlers([str(tmp_path / "missing"), *paths], str(tmp_path / "record"))
    (tmp_path / "a.toml").write_text(ON_QUERY, encoding="utf-16")
    assert handlers.find(QUERY, os.getuid()).script == "x"
    (tmp_path / "b.toml").write_text(SIGNED_Y + "[")
    with pytest.raises(CannotVerify, match="may require a signature"):
        handlers.find(QUERY, os.getuid())


def test_the_signers_of_all_files_are_counted_together(tmp_path, paths):
    (tmp_path / "a.toml").write_text(ON_QUERY + SIGNED_Y)
    handlers = AcceptedHandlers(paths, str(tmp_path / "record"))
    handlers.accept()
    for name in ("a.toml", "b.toml"):
        (tmp_path / name).write_text(SIGNED_Y + "[")
    with pytest.raises(CannotVerify, match="may require a signature"):
        handlers.find(QUERY, os.getuid())


def test_needs_and_remind_are_recorded(tmp_path, paths):
    record = tmp_path / "record"
    (tmp_path / "a.toml").write_text('[[handler]]\non = ["user", "trouble"]\nrun = "x"\nneeds = ["jq"]\nremind = 60')
    AcceptedHandlers(paths, str(record)).accept()
    (tmp_path / "a.toml").write_text("[")
    handler = AcceptedHandlers(paths, str(record)).find(REQUEST, os.getuid())
    assert (handler.needs, handler.remind_s) == (("jq",), 60)


CHECK = Request("x", variables={b"SERF_EVENT": b"check"})
SERVICE = '[[service]]\nname = "web"\nport = 80\nrun = "x"\n'


@pytest.fixture
def checked(machine):
    """Return the handlers of a service that has run the check in web.toml, and a query handler with its script."""
    machine.configure('[[handler]]\non = ["query"]\nrun = "x"\n')
    machine.write(machine.settings / "web.toml", SERVICE)
    arguments = [str(machine.settings)], str(machine.state / "record")
    AcceptedHandlers(*arguments).accept()
    handlers = AcceptedHandlers(*arguments)
    for request in (CHECK, QUERY):
        handlers.find(request, os.getuid())
    return handlers


@pytest.mark.parametrize("name", ["web.toml", "moved.toml"])
def test_a_check_reads_only_its_own_file_and_parses_nothing(machine, checked, monkeypatch, name):
    (machine.settings / "web.toml").rename(machine.settings / name)
    checked.find(CHECK, os.getuid())
    reads, read_text = [], loader.read_text
    monkeypatch.setattr(loader, "read_text", lambda path: reads.append(path) or read_text(path))
    monkeypatch.delattr(loader, "TomlFile")
    assert checked.find(CHECK, os.getuid()).script == "x"
    assert reads == [str(machine.settings / name)]


def edit_with_same_size_and_time(machine, file):
    before = file.stat()
    file.write_text(SERVICE.replace('"x"', '"y"'))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


REVOCATIONS = {
    "edited": edit_with_same_size_and_time,
    "removed": lambda machine, file: file.unlink(),
    "disabled": lambda machine, file: file.rename(file.with_suffix(".off")),
    "another user": lambda machine, file: file.write_text(SERVICE + 'user = "root"'),
    "writable": lambda machine, file: file.chmod(0o664),
    "another owner": lambda machine, file: machine.not_roots.add(file),
    "another owner of the directory": lambda machine, file: machine.not_roots.add(file.parent),
}


@pytest.mark.parametrize("change", REVOCATIONS)
def test_a_check_that_has_run_is_refused_as_soon_as_its_file_no_longer_allows_it(machine, checked, change):
    REVOCATIONS[change](machine, machine.settings / "web.toml")
    with pytest.raises(HandlerError, match="as its check"):
        checked.find(CHECK, os.getuid())


def test_a_new_timeout_of_a_check_and_signers_in_another_file_apply_at_once(machine, checked):
    machine.write(machine.settings / "web.toml", SERVICE + 'timeout = "7s"')
    machine.write(machine.settings / "z.toml", '[[handler]]\non = ["query"]\nrun = "x"\nsigners = "/keys"')
    assert checked.find(CHECK, os.getuid()).timeout_s == 7
    assert checked.find(QUERY, os.getuid()).signers == "/keys"
