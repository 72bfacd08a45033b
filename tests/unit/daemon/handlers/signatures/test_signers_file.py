"""Files of signers as people save them, the setting that names them, and what `gossipd --check` says about both."""

from __future__ import annotations

import os
from base64 import b64decode, b64encode
from pathlib import Path

import pytest

from gossipd.config import flags
from gossipd.config.handlers import Handler, parse_handler_spec
from gossipd.config.loader import load
from gossipd.config_check import command as check
from gossipd.config_check.signers import IGNORED_LINES_SHOWN_MAX, SignersCheck
from gossipd.daemon.handlers.signatures.signers_file import COMMENT_CHARACTERS_MAX, read_signers
from gossipd.daemon.settings.warnings import unsigned_warnings
from gossipd.errors import ConfigError
from gossipd.model.signatures.ssh_keys import split_field
from tests.unit.daemon.handlers.signing import a_key, handler_table, ssh_keygen


def parse(tmp_path: Path, text: str | bytes) -> tuple[list[str], dict[int, str]]:
    """Return the names of the signers in `text`, and the reasons for which other lines do not count."""
    (tmp_path / "keys").write_bytes(text if isinstance(text, bytes) else text.encode())
    file = read_signers(str(tmp_path / "keys"))
    return [signer.name for signer in file.signers.values()], file.ignored_lines


@pytest.mark.parametrize(
    "layout",
    ["{a}\n{b}", "{a}\r\n{b}\r\n", "\ufeff{a}\n\ufeff{b}\n", "# admins\n\n \t{a} \n\t# x\n{b}\n{a}2\n"],
    ids=["no final newline", "CRLF", "byte order marks", "comments and a duplicate"],
)
@pytest.mark.parametrize("blank", [" ", "\t", "  "], ids=["space", "tab", "spaces"])
def test_keys_count_however_the_file_is_laid_out(tmp_path, layout, blank):
    alice, bob = (key.line.strip().replace(" ", blank) for key in (a_key(), a_key("bob", "ecdsa")))
    assert parse(tmp_path, layout.format(a=alice, b=bob)) == (["alice", "bob"], {})


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("restrict {key}", "has options"),
        ('command="backup now",no-pty {key}', "has options"),
        ("alice@example.com {key}", "has options or other text"),
        ("cert-authority {key}", "cert-authority"),
        ("ssh-ed25519-cert-v01@openssh.com {data}", "is a certificate"),
        ("ssh-dss {data}", "not supported"),
        ("ssh-rsa {data}", "damaged"),
        ("ssh-ed25519 {data:.60}", "incomplete"),
        ("ssh-ed25519 {data}AAAA", "damaged"),
        ("ssh-ed25519 AAAAAWEAAAABYg==", "damaged"),  # This has two fields, but the first is not its type.
        ("ssh-ed25519 {data}é", "damaged"),
        ("ssh-ed25519 {data}!", "damaged"),
        ("ssh-ed25519", "incomplete"),
        ("{data}", "not a public SSH key"),
        ("PuTTY-User-Key-File-3: ssh-ed25519", "private key"),
    ],
)
def test_a_line_that_is_not_a_plain_key_does_not_count_and_is_explained(tmp_path, line, reason):
    text = line.format(key=a_key().line.strip(), data=a_key().line.split()[1])
    names, ignored = parse(tmp_path, f"{text}\n{a_key('bob').line}")
    assert names == ["bob"]
    assert [*ignored] == [1] and reason in ignored[1]


@pytest.mark.parametrize(
    ("plain_type", "fido_type"),
    [("ed25519", "sk-ssh-ed25519@openssh.com"), ("ecdsa", "sk-ecdsa-sha2-nistp256@openssh.com")],
)
def test_the_key_of_a_fido_token_counts_and_has_the_fingerprint_that_openssh_shows(tmp_path, plain_type, fido_type):
    _, numbers = split_field(b64decode(a_key("alice", plain_type).line.split()[1]))
    key = len(fido_type).to_bytes(4, "big") + fido_type.encode() + numbers + b"\0\0\0\4ssh:"
    names, _ = parse(tmp_path, f"{fido_type} {b64encode(key).decode()}\n")
    assert names == [ssh_keygen("-l", "-f", str(tmp_path / "keys")).split()[1].decode()]


@pytest.mark.parametrize("separator", ["\r", "\x0b", "\x85", "\u2028"])
@pytest.mark.parametrize("end", ["\n", ""])
def test_a_key_inside_a_comment_does_not_count(tmp_path, separator, end):
    assert parse(tmp_path, f"# revoked{separator}{a_key().line.strip()}{end}") == ([], {})


def test_a_private_key_or_another_format_is_named_once_and_never_quoted(tmp_path):
    names, ignored = parse(tmp_path, Path(a_key().path).read_text() + a_key("bob").line)
    assert (names, ignored) == (["bob"], {1: "is a private key; use the public key, from the file that ends in .pub"})
    _, ignored = parse(tmp_path, ssh_keygen("-e", "-f", a_key().path + ".pub"))
    assert [*ignored] == [1] and "ssh-keygen -i" in ignored[1]


def test_a_comment_becomes_short_printable_text(tmp_path):
    [name], _ = parse(tmp_path, a_key().line.strip().encode() + b"\0\x1b\xe9" + b"x" * 500)
    assert name == "alice  \ufffd".ljust(COMMENT_CHARACTERS_MAX, "x")


def test_a_file_that_cannot_be_a_list_of_keys_is_named_with_the_cause(tmp_path):
    with pytest.raises(ConfigError, match="larger than 1 MiB"):
        parse(tmp_path, a_key().line * 20_000)
    with pytest.raises(ConfigError, match="UTF-16"):
        parse(tmp_path, a_key().line.encode("utf-16"))
    with pytest.raises(ConfigError, match="Is a directory"):
        read_signers(str(tmp_path))


# --- the setting


@pytest.mark.parametrize(
    "more", ["", "on = ['*']", "on = ['query:a', 'user:a']", "on = ['members']", "on = ['query']\nonce = 'a'"]
)
def test_only_handlers_of_queries_can_have_signers(tmp_path, more):
    (tmp_path / "a.toml").write_text(f"[[handler]]\nrun = 'x'\nsigners = '/keys'\n{more}")
    with pytest.raises(ConfigError, match=r'a.toml:\d: handler.(signers|once): needs the key "on"'):
        load([str(tmp_path)])


@pytest.mark.parametrize("path", ["keys", "~/.ssh/authorized_keys", " /keys"])
def test_signers_is_an_absolute_path(tmp_path, path):
    (tmp_path / "a.toml").write_text(handler_table(signers=path))
    with pytest.raises(ConfigError, match="expected an absolute path"):
        load([str(tmp_path)])


# --- gossipd --check


def warnings_for(path: Path, for_service: bool = True) -> list[str]:
    return SignersCheck([Handler((), "x", signers=str(path))] * 2, for_service).warnings


def test_the_check_prints_the_lines_that_do_not_count(machine, monkeypatch, capsys):
    monkeypatch.setattr(check, "become_service_user", lambda: None)
    machine.signers.write_text(a_key().line + "restrict " + a_key("bob").line)
    check.run_check(flags.parse(["--check", "--config", str(machine.settings)]))
    out, err = capsys.readouterr()
    assert out.endswith("no errors, 1 warning\n")
    assert f"warning: signers {machine.signers}:2: the line does not count, because it has options" in err


def test_the_check_warns_of_whatever_keeps_a_signed_handler_from_running(machine, monkeypatch):
    assert warnings_for(machine.signers) == []
    assert "No such file" in warnings_for(machine.directory / "missing")[0]
    machine.not_roots.add(machine.directory)
    assert "writable by users other than root" in warnings_for(machine.signers)[0]
    machine.not_roots.clear()
    machine.signers.write_text("junk\n" * 100)
    *lines, more, last = warnings_for(machine.signers)
    assert len(lines) == IGNORED_LINES_SHOWN_MAX and more.endswith(": 95") and "no usable key" in last
    monkeypatch.setenv("PATH", "/nonexistent")
    assert "install the package openssh-client" in warnings_for(machine.signers)[0]


def test_a_users_own_daemon_may_use_the_users_file_and_only_root_can_check_the_services(machine, monkeypatch):
    monkeypatch.setattr(os, "getuid", lambda: 1000)
    machine.not_roots.add(machine.signers)
    assert warnings_for(machine.signers, for_service=False) == []
    machine.signers.chmod(0o666)
    assert "other users can change who may sign" in warnings_for(machine.signers, for_service=False)[0]
    monkeypatch.setattr(os, "access", lambda path, mode: path != str(machine.signers))
    result = SignersCheck([Handler((), "x", signers=str(machine.signers))], for_service=True)
    assert result.warnings == [] and "sudo gossipd --check" in result.skipped[0]


def test_exec_without_signers_and_a_script_that_is_only_partly_signed_get_a_warning():
    signed = Handler((("query", "exec"),), "x", signers="/keys")
    assert [*unsigned_warnings([signed, *parse_handler_spec("query=y")])] == []
    [warning] = unsigned_warnings(parse_handler_spec("query:exec,query:exec=sh"))
    assert warning.startswith("handler sh: runs for query:exec without signers")
    [warning] = unsigned_warnings([signed, *parse_handler_spec("user=x")])
    assert "has signers in one handler but not in another" in warning


def test_a_key_that_was_appended_to_a_line_without_a_newline_is_explained(tmp_path):
    bob = a_key("bob")
    (tmp_path / "keys").write_text(a_key().line.strip() + bob.line)
    file = read_signers(str(tmp_path / "keys"))
    assert len(file.signers) == 1
    assert file.explain_absence(b64decode(bob.line.split()[1])).endswith(
        f"does not count: line 1 of {file.path} has a second key; give each key its own line"
    )


@pytest.mark.parametrize(
    ("second_line", "ending"), [("", "; --key selects another key"), ("junk", ", whose line 2 is not a public SSH key")]
)
def test_only_a_line_that_has_no_other_key_may_be_a_damaged_copy_of_a_missing_one(tmp_path, second_line, ending):
    (tmp_path / "keys").write_text(f"restrict {a_key().line}{second_line}")
    file = read_signers(str(tmp_path / "keys"))
    assert file.explain_absence(b64decode(a_key("bob").line.split()[1])).endswith(f"is not in {file.path}{ending}")


def test_of_several_lines_that_do_not_count_the_first_that_applies_is_named(tmp_path):
    bob = a_key("bob").line
    (tmp_path / "keys").write_text(f"junk\nrestrict {bob}cert-authority {bob}ssh-rsa\n")
    file = read_signers(str(tmp_path / "keys"))
    with pytest.raises(ConfigError, match="has no usable key: line 1 is not a public SSH key$"):
        file.require_signers()
    assert "does not count: line 2 of" in file.explain_absence(b64decode(bob.split()[1]))
    assert "whose line 1 " in file.explain_absence(b64decode(a_key().line.split()[1]))


@pytest.mark.parametrize("curve", [b"nistp256", b"nistp384", b"nistp521"])
def test_a_key_on_each_nist_curve_counts_unless_one_of_its_fields_is_empty(tmp_path, curve):
    def names(point: bytes) -> list[str]:
        fields = (b"ecdsa-sha2-" + curve, curve, point)
        key = b"".join(len(field).to_bytes(4, "big") + field for field in fields)
        return parse(tmp_path, b"%b %b alice" % (fields[0], b64encode(key)))[0]

    assert (names(b"point"), names(b"")) == (["alice"], [])


@pytest.mark.parametrize("key_type", ["ssh-rsa", "ecdsa-sha2-nistp256", "sk-ssh-ed25519@openssh.com"])
def test_options_are_recognised_before_each_family_of_keys(tmp_path, key_type):
    assert parse(tmp_path, f"restrict\t{key_type} AAAAB3Nz") == ([], {1: "has options or other text before the key"})
