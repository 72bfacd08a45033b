"""`gossipctl render` generates a file from the member list."""

from __future__ import annotations

import errno
import os
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from gossipd.client.blocking import Client
from gossipd.ctl.commands.render.selection import keep_listed, members_in_text
from gossipd.model.rendering.panic_threshold import KEEPS_FAILED_MEMBERS
from gossipd.render.managed_file import ManagedFile, Rejected
from tests.support.disks import small_disk
from tests.support.processes import GOSSIPCTL, ROOT
from tests.support.require import need_program, need_root
from tests.support.screens import assert_screen
from tests.unit.daemon.rpc.fakes import a_member

LINES = "{% for m in members %}\n{{ m.name }} {{ m.host }}:{{ m.tags.port | int(80) }}\n{% endfor %}\n"


def listed(directory):
    """Return the names in a directory, without the record that every generated file has."""
    return [name for name in os.listdir(directory) if name != ".file.written"]


def test_the_file_has_the_members_that_neither_left_nor_failed(render, daemon):
    daemon.backend.member_list += [a_member("delta", 14, "left"), a_member("eta", 15, "failed")]
    assert render(LINES) == (0, "", "alpha 192.0.2.11:80\nbeta 192.0.2.12:80\ngamma 192.0.2.13:80\n")
    assert render(LINES, "--tag", "role=web|db")[2] == "alpha 192.0.2.11:80\nbeta 192.0.2.12:80\n"
    assert "eta" in render(LINES, "--failed")[2]
    assert render(LINES, "--tag", "role=(")[0] == 1


NAMES = "{{ members | map(attribute='name') | join(',') }}"


def failed(name: str, host: int, at: float, **more: Any) -> Any:
    member = a_member(name, host, "failed", **more)
    member.since, member.changed, member.incarnation = at, at, 1
    return member


@pytest.mark.parametrize(("later_s", "expected"), [(5, "a,b,d"), (30, "a")])
def test_failed_members_that_outnumber_the_live_ones_stay_only_if_they_failed_together(
    render, daemon, later_s, expected
):
    daemon.backend.member_list[:] = [a_member("a", 1), failed("b", 2, 100), a_member("c", 3, "left")]
    assert render(NAMES)[2] == "a"
    daemon.backend.member_list.append(failed("d", 4, 100 + later_s))
    assert render(NAMES)[2] == expected


@pytest.mark.parametrize(
    ("text", "host", "port", "state", "status"),
    [
        ("upstream web { 10.0.0.2 }", "10.0.0.1", 1, "", "left"),
        ("10.0.0.1 10.0.0.2", "10.0.0.1", 1, "", "alive"),
        ("10.0.0.1 10.0.0.2", "10.0.0.1", 1, "left", "left"),
        ("[fd00::1]:80", "fd00::1", 1, "", "alive"),
        ("web db", "10.0.0.1", 1, "", "alive"),
        ("web.example.com:80", "10.0.0.1", 1, "", "alive"),
        ("srv-web_80", "10.0.0.1", 1, "", "alive"),
        ("web2 cobweb web-b.example.com", "10.0.0.1", 1, "", "left"),
        ("db 10.0.0.2", "10.0.0.2", 2, "", "left"),
        ("web 10.0.0.2", "10.0.0.2", 2, "", "alive"),
        ("web 10.0.0.2", "10.0.0.2", 1, "", "left"),
    ],
)
def test_only_a_member_from_before_the_start_that_the_file_lists_is_kept(text, host, port, state, status):
    members = [
        SimpleNamespace(name="web", host=host, address=(host, port), status="left", state=state),
        SimpleNamespace(name="db", host="10.0.0.2", address=("10.0.0.2", 1), status="alive", state="alive"),
        SimpleNamespace(name="web-b", host="10.0.0.3", address=("10.0.0.3", 1), status="alive", state="alive"),
    ]
    keep_listed(text, members, members)
    assert members[0].status == status


def test_a_members_handler_prints_that_failed_members_stay_so_that_the_daemon_can_report_it(
    render, daemon, monkeypatch
):
    daemon.backend.member_list[:] = [a_member("a", 1), failed("b", 2, 100), failed("c", 3, 101)]
    assert render(NAMES) == (0, "", "a,b,c")
    monkeypatch.setenv("SERF_EVENT", "member-failed")
    assert render(NAMES)[1] == ""
    monkeypatch.setenv("SERF_EVENT", "members")
    err = render(NAMES)[1]
    assert err.splitlines()[1].startswith(KEEPS_FAILED_MEMBERS) and err.endswith(": 2\n")
    assert KEEPS_FAILED_MEMBERS not in render(NAMES, "--failed")[1]


def test_a_member_that_failed_long_ago_stays_out_when_the_live_ones_lose_their_tag(
    render, daemon, monkeypatch, tmp_path
):
    web = {"role": "web"}
    daemon.backend.member_list[:] = [a_member("a", 1, tags=web), failed("b", 2, 100, tags=web)]
    assert render(NAMES, "--tag", "role=web")[2] == "a"
    monkeypatch.setattr("gossipd.ctl.commands.render.selection.time", lambda: time.time() + 16)
    daemon.backend.member_list[0] = a_member("a", 1)
    assert render(NAMES, "--tag", "role=web")[2] == ""
    daemon.backend.member_list[1] = a_member("b", 2, tags=web)
    assert render(NAMES, "--tag", "role=web")[2] == "b" and set(listed(tmp_path / "etc")) == {
        "file",
        ".file.members",
    }


@pytest.mark.parametrize("options", [(), ("--failed",)])
def test_a_failed_member_is_left_out_if_a_live_one_has_its_address(render, daemon, options):
    daemon.backend.member_list[:] = [failed("old", 1, 100, tags={"role": "web"}), a_member("new", 1)]
    assert render(NAMES, "--tag", "role=web", *options)[2] == ""


@pytest.mark.parametrize(
    ("in_file", "alive", "expected"), [("a,b", [], "a,b"), ("b", [], "b"), ("ab,ba", [], ""), ("a,b", ["c"], "c")]
)
def test_members_that_failed_while_the_daemon_was_down_only_keep_the_file_from_becoming_empty(
    render, daemon, in_file, alive, expected
):
    render(in_file)
    daemon.backend.member_list[:] = [a_member(name, 3) for name in alive]
    daemon.backend.not_found = [a_member("a", 1, "failed"), a_member("b", 2, "failed")]
    for member in daemon.backend.not_found:
        member.incarnation = 0
    assert [render(NAMES)[2] for _ in range(2)] == [expected] * 2


@pytest.mark.parametrize(
    ("text", "found"),
    [("server db1;", {"db1"}), ("192.0.2.1:80", {"db1"}), ("[fd00::5]:80", {"web"}), ("mongodb1 192.0.2.11", set())],
)
def test_a_member_is_in_a_text_that_has_its_whole_name_or_address(text, found):
    members = [SimpleNamespace(name="db1", host="192.0.2.1"), SimpleNamespace(name="web", host="fd00::5")]
    assert members_in_text(text, members) == found


def test_members_that_failed_together_between_two_infrequent_runs_all_stay(render, daemon):
    daemon.backend.member_list[:] = [a_member(name, host) for host, name in enumerate("abcde")]
    render(NAMES)
    daemon.backend.member_list[:4] = [failed(name, host, 10 * host) for host, name in enumerate("abcd")]
    assert render(NAMES)[2] == "a,b,c,d,e"


@pytest.mark.parametrize(("tag", "lists"), [("role=web", 1), ("role=old", 2), ("role=old|web", 2), ("role=gone", 1)])
def test_with_a_filter_the_whole_list_is_fetched_only_if_a_selected_member_has_failed(
    render, daemon, monkeypatch, tag, lists
):
    calls, members = [], Client.members
    daemon.backend.member_list.append(failed("old", 1, 100, tags={"role": "old"}))
    daemon.backend.member_list.append(a_member("gone", 2, "left", tags={"role": "gone"}))
    monkeypatch.setattr(
        Client, "members", lambda client, **filters: calls.append(filters) or members(client, **filters)
    )
    assert (render(NAMES, "--tag", tag)[0], len(calls)) == (0, lists)


def test_right_after_a_restart_the_failed_members_are_known(render, daemon):
    daemon.backend.not_found = [a_member("delta", 14, "failed")]
    assert render(NAMES, "--failed")[2] == "alpha,beta,delta,gamma"


@pytest.mark.parametrize("tag", ["role=web,db", "role=web,dc=east", "role=", "role=web ", "\u201crole=web\u201d"])
def test_a_mangled_filter_does_not_empty_the_file(render, tag):
    before = render(LINES)[2]
    assert render(LINES, "--tag", tag)[::2] == (2, before)


def test_the_file_is_not_updated_until_the_member_list_is_ready(render, daemon):
    daemon.backend.numbers["files_wait_until"] = "another member is found"
    assert render(LINES)[::2] == (1, "")


def test_the_file_is_written_only_when_a_half_merged_list_is_whole(render, daemon, monkeypatch):
    def finish_merge(seconds):
        daemon.backend.member_list.append(a_member("delta", 14, tags={"port": "81"}))
        del daemon.backend.numbers["adding_members"]

    daemon.backend.numbers["adding_members"] = "true"
    monkeypatch.setattr("gossipd.ctl.commands.render.selection.sleep", finish_merge)
    assert "delta" in render(LINES)[2]


def test_a_list_that_grew_while_it_was_fetched_is_fetched_again(render, daemon):
    backend = daemon.backend
    lists = [list(backend.member_list)]

    def members():
        if lists:
            backend.member_list.append(a_member("delta", 14, tags={"port": "81"}))
        return lists.pop() if lists else backend.member_list

    backend.members = members
    assert "delta" in render(LINES)[2]


def test_endless_merges_delay_the_update_by_ten_seconds_before_and_after_the_fetch(render, daemon, monkeypatch):
    slept = []
    daemon.backend.numbers["adding_members"] = "true"
    monkeypatch.setattr("gossipd.ctl.commands.render.selection.sleep", slept.append)
    assert (render(NAMES)[2], slept) == ("alpha,beta,gamma", [0.1] * 200)


@pytest.mark.parametrize(("counts", "fetches"), [("33", 1), ("344", 2), ("433", 2), ("3456", 3)])
def test_the_list_is_fetched_until_its_length_is_steady_but_at_most_three_times(
    render, daemon, monkeypatch, counts, fetches
):
    lengths = iter(counts)
    daemon.backend.stats = lambda with_secrets: {"serf": {"members": next(lengths)}}
    calls = []
    monkeypatch.setattr("gossipd.client.blocking.Client.members", lambda client, **filters: calls.append(filters) or [])
    assert (render(NAMES)[0], len(calls)) == (0, fetches)


@pytest.mark.parametrize("record", ["{", "[]", '{"b": 1}', '{"b": ["x", 1]}', pytest.param("[" * 100_000, id="nested")])
def test_a_damaged_record_of_failures_is_ignored_with_a_warning(render, tmp_path, record):
    (tmp_path / "etc/.file.failed").write_text(record)
    code, err, text = render(NAMES)
    assert (code, text, set(listed(tmp_path / "etc"))) == (
        0,
        "alpha,beta,gamma",
        {"file", ".file.members"},
    ) and ".file.failed" in err


@pytest.mark.parametrize("value", ["two words", "x\nserver evil", "a;b", "$(id)", "#", "{", "'", "é", "%[env(X)]"])
def test_a_member_that_would_print_more_than_a_word_is_left_out(render, daemon, value):
    daemon.backend.member_list.append(a_member("delta", 14, tags={"port": "81", "zone": value}))
    assert "delta" in render(LINES)[2]  # this template does not print that tag
    code, err, text = render("{% for m in members %}\n{{ m.name }} {{ m.tags.zone or 'z' }}\n{% endfor %}\n")
    assert (code, text) == (0, "alpha z\nbeta z\ngamma z\n") and "delta is left out" in err
    assert '"zone": ' in render("{{ members | map(attribute='tags') | list | tojson }}")[2]  # quoted


def test_a_tag_that_is_not_utf_8_is_escaped_as_in_json_output(render, daemon):
    daemon.backend.member_list[:] = [a_member("a", 1, tags={"note": "x\udcff"}), a_member("b", 2, tags={"note": "é"})]
    assert render("{% for m in members %}{{ m.tags.note | safe }},{% endfor %}") == (0, "", "x\\xff,é,")
    assert render("{{ members[0].tags.note | tojson }}")[2] == '"x\\\\xff"'


def test_a_member_whose_name_is_not_a_host_name_is_left_out(render, daemon):
    daemon.backend.member_list += [a_member(name, 14) for name in ("a@b", "z_1.a-B", "é")]
    assert render(NAMES) == (
        0,
        "gossipctl: a@b is left out: not a host name\ngossipctl: é is left out: not a host name\n",
        "alpha,beta,gamma,z_1.a-B",
    )


def test_many_members_that_are_left_out_share_a_warning_on_a_terminal(transcript, daemon, templates):
    daemon.backend.member_list += [a_member(f"a@{letter}", 14) for letter in "bcde"]
    assert "gossipctl: a@b, a@c, a@d, a@e are left out" in transcript("render hosts.j2 hosts", columns=80)


def test_a_filter_that_looks_like_a_list_is_accepted_if_it_matches(render, daemon):
    daemon.backend.member_list.append(a_member("delta", 14, tags={"role": "web,db"}))
    assert render(NAMES, "--tag", "role=web,db")[::2] == (0, "delta")


@pytest.mark.parametrize("error", [OSError("no room"), Rejected("no room")], ids=["OSError", "Rejected"])
def test_a_record_that_cannot_be_saved_is_an_error_but_the_file_is_updated(render, monkeypatch, error):
    def fail(path, value):
        raise error

    monkeypatch.setattr("gossipd.ctl.commands.render.command.record_failures", fail)
    assert render("new") == (1, "gossipctl: cannot record which members have failed: no room\n", "new")


def test_a_member_with_a_number_that_is_too_large_is_left_out(render, daemon):
    """Jinja2 before 3.1.5 has this problem with its filter `int`, too."""
    daemon.backend.member_list.append(a_member("delta", 14, tags={"weight": "inf"}))
    line = "{{ m.name }} {{ '%d' % (m.tags.weight or 1) | float }}"
    code, err, text = render(f"{{% for m in members %}}\n{line}\n{{% endfor %}}\n")
    assert (code, text) == (0, "alpha 1\nbeta 1\ngamma 1\n") and "delta is left out" in err


def test_a_template_error_leaves_the_file_unchanged(render):
    render(LINES)
    for template in ("{{ members.name }}", "{{ nobody }}", "{% for %}", "{{ 'two words' }}", "{{ members[9].name }}"):
        code, err, text = render(template)
        assert code == 1 and "t.j2" in err and text.startswith("alpha 192.0.2.11:80\n"), template


@pytest.mark.parametrize(
    "use",
    [
        "{% for m in member %}{{ m.name }}{% endfor %}",
        "{% for m in member | selectattr('tags.role') %}{% endfor %}",
        "{% if member %}x{% endif %}",
        "{{ member | length }}",
        "{{ member | map(attribute='name') | join(',') }}",
    ],
)
def test_a_misspelled_variable_does_not_empty_the_file(render, use):
    before = render(LINES)[2]
    code, err, text = render(use)
    assert (code, text) == (1, before) and "t.j2: 'member' is undefined" in err


@pytest.mark.parametrize(
    "use",
    [
        "{% if m.role == 'web' %}x{% endif %}",
        "{% if m['role'] %}x{% endif %}",
        "{{ m.role | default('x') }}",
        "{% if m.role is defined %}x{% endif %}",
        "{% if m.name == 'beta' and m.nmae %}x{% endif %}",
        "{% for k in m.tgas %}{% endfor %}",
        "{{ members | selectattr('role', 'eq', 'web') | list | length }}",
        "{{ members | map(attribute='tag.role', default='') | join }}",
        "{% if m.items %}x{% endif %}",
        "{% if m.protocol.newest %}x{% endif %}",
        "{% if loop.frist %}x{% endif %}",
        "{% if m.name.first %}x{% endif %}",
        "{% if m.name == web %}x{% endif %}",
        "{% if m.tags.role != web %}x{% endif %}",
        "{% if web is none %}x{% endif %}",
        "{% if m.name in webs %}x{% endif %}",
        "{% if web in ['a'] %}x{% endif %}",
        "{{ prot | int(80) }}",
        "{% if m.tags[role] %}x{% endif %}",
        "{{ members | selectattr('name', 'eq', web) | list | length }}",
        "{% if m.name == 'beta' %}{{ web.x }}{% endif %}",
        "{% if m.name == 'beta' %}{{ web() }}{% endif %}",
        "{% if m.name == 'beta' %}{{ web + 1 }}{% endif %}",
        "{% if web == m.tags.nosuch %}x{% endif %}",
        "{% if web in m.tags %}x{% endif %}",
        "{% if m.tags.nosuch == web %}x{% endif %}",
        "{% if m.tags.get(role) %}x{% endif %}",
        "{% if m.get('role') == 'web' %}x{% endif %}",
        "{% if m | attr('role') == 'web' %}x{% endif %}",
    ],
)
def test_an_unknown_name_is_an_error_wherever_it_is_used(render, use):
    before = render(LINES)[2]
    code, err, text = render(f"{{% for m in members %}}\n{use}{{% endfor %}}")
    assert (code, text) == (1, before) and "t.j2: " in err and "(line 2)" in err and "left out" not in err


@pytest.mark.parametrize("tag", ["update", "items", "keys", "get", "copy", "__class__"])
def test_tag_names_do_not_resolve_to_dict_attributes(render, daemon, tag):
    daemon.backend.member_list[:] = [a_member("a", 1, tags={tag: "x"}), a_member("b", 2)]
    line = f"{{{{ m.tags.{tag} or '-' }}}} {{{{ m.tags['{tag}'] | default('-') }}}} {{{{ m.tags.get('{tag}', '-') }}}}"
    pairs = "{% for key, value in m.tags.items() %}={{ value }}{% endfor %}"
    assert render(f"{{% for m in members %}}{line}{pairs},{{% endfor %}}") == (0, "", "x x x=x,- - -,")
    assert render(f"{{{{ members | selectattr('tags.{tag}') | list | length }}}}")[2] == "1"


@pytest.mark.parametrize("use", ["{{ '%(zone)s' % m.tags }}", "{{ '{zone}'.format() }}", "{{ [].pop() }}"])
def test_any_exception_in_a_template_is_reported_as_a_template_error(render, use):
    code, err, _ = render(f"{{% for m in members %}}{use}{{% endfor %}}")
    assert code == 1 and "t.j2: " in err and "internal error" not in err


@pytest.mark.parametrize("first", [{}, {"role": "x"}])
def test_a_member_without_the_sort_tag_does_not_block_the_file(render, daemon, first):
    daemon.backend.member_list.append(a_member("aaa", 1, tags=first))
    names = render("{{ members | sort(attribute='tags.role') | map(attribute='name') | join(',') }}")
    assert names == (0, "", "gamma,beta,alpha,aaa" if first else "aaa,gamma,beta,alpha")
    code, err, text = render(
        "{% for role, some in members | groupby('tags.role') %}{{ role }} {% endfor %}", "--allow-empty"
    )
    assert (code, text) == (0, "db web x " if first else "db web ") and "gamma is left out" in err


def test_roles_that_differ_in_case_stay_apart(render, daemon):
    daemon.backend.member_list[:] = [a_member("a", 1, tags={"role": "web"}), a_member("b", 2, tags={"role": "Web"})]
    assert render("{{ members | groupby('tags.role') | map('first') | join(',') }}")[2] == "Web,web"
    assert render("{{ members | groupby('tags.role', none, false) | length }}")[2] == "1"


def test_members_are_not_blamed_for_a_template_that_prints_them_as_one_value(render):
    render("old")
    code, err, text = render("{{ members | map(attribute='name') | join(' ') }}")
    assert (code, text, len(err.splitlines())) == (1, "old", 1)


def test_missing_tags_and_arguments_are_empty_and_variables_may_have_defaults(render):
    template = (
        "{% macro line(m, more) %}{{ m.name }}{% if more %}+{% endif %}{% endmacro %}"
        "{% for m in members[:1] %}{{ line(m) }} {{ m.tags.zone | length }} {{ m.tags.zone | join }}"
        "{% if loop.previtem %},{% endif %}{% endfor %}{{ port | default(80) }} {{ port is defined }}"
    )
    assert render(template) == (0, "", "alpha 0 80 False")


@pytest.mark.parametrize("words", [("t.j2", "t.j2"), ("t", "./t"), ("t", "t.j2")])
def test_a_template_is_not_overwritten(ctl, tmp_path, words):
    for name in words:
        (tmp_path / name).write_text(LINES)
    assert ctl("render", *(f"{tmp_path}/{name}" for name in words))[0] == 2
    assert (tmp_path / words[1]).read_text() == LINES


def test_a_template_is_not_overwritten_if_it_is_named_through_a_link(ctl, tmp_path):
    (tmp_path / "t").write_text(LINES)
    (tmp_path / "link").symlink_to("t")
    assert (ctl("render", f"{tmp_path}/link", f"{tmp_path}/t")[0], (tmp_path / "t").read_text()) == (2, LINES)


def test_a_template_may_generate_another(ctl, tmp_path):
    (tmp_path / "a.j2").write_text("x")
    assert ctl("render", f"{tmp_path}/a.j2", f"{tmp_path}/b.j2")[0] == 0


def test_a_byte_order_mark_is_dropped_and_other_encodings_are_reported(ctl, tmp_path):
    template, file = tmp_path / "t.j2", tmp_path / "file"
    template.write_text("# Büro\n{{ members[0].name }}\n", "utf-8-sig")
    assert ctl("render", str(template), str(file))[0] == 0 and file.read_text() == "# Büro\nalpha\n"
    for encoding in "latin-1", "utf-16":
        template.write_text("# Büro\n", encoding)
        assert "t.j2:1: is not UTF-8 text: save it as UTF-8" in ctl("render", str(template), str(file))[2]
    (tmp_path / "outer.j2").write_text('{% include "t.j2" %}')
    assert "/t.j2:1: is not UTF-8 text" in ctl("render", str(tmp_path / "outer.j2"), str(file))[2]


def test_the_check_gets_the_new_text_before_the_file_changes(render, tmp_path):
    render("old\n")
    assert render("new\n", "--check", "grep old {}")[::2] == (1, "old\n")
    assert render("new\n", "--check", f"grep new {{}} && grep old {tmp_path}/etc/file")[::2] == (0, "new\n")


def test_a_check_without_a_file_name_sees_the_new_text_and_a_refused_text_is_rolled_back(render, tmp_path):
    options = "--check", f"! grep -q broken {tmp_path}/etc/file", "--reload", f"echo x >>{tmp_path}/reloads"
    assert render("broken\n", *options)[0] == 1 and listed(tmp_path / "etc") == []
    assert render("good\n", *options)[::2] == (0, "good\n")
    assert render("broken\n", *options)[::2] == (1, "good\n")
    (tmp_path / "etc/file").write_text("broken\n")
    assert render("corrected\n", *options)[::2] == (0, "corrected\n")
    assert (tmp_path / "reloads").read_text() == "x\nx\n" and set(listed(tmp_path / "etc")) == {"file", ".file.edited"}


def test_a_check_without_a_file_name_leaves_members_out_without_a_needless_reload(render, tmp_path):
    options = "--check", f"! grep -q beta {tmp_path}/etc/file", "--reload", f"echo x >>{tmp_path}/reloads"
    assert [render(NAMES, *options)[::2] for _ in range(2)] == [(0, "alpha,gamma")] * 2
    assert (tmp_path / "reloads").read_text() == "x\n" and set(listed(tmp_path / "etc")) == {
        "file",
        ".file.members",
    }


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_a_signal_during_the_check_restores_the_file_and_the_signals_handler(render, monkeypatch, number):
    def interrupted_check(file, text, again):
        check(file, text)
        signal.getsignal(number)(number, None)

    render("good\n")
    check, handler = ManagedFile.check, signal.getsignal(number)
    monkeypatch.setattr(ManagedFile, "check", interrupted_check)
    assert render("new\n", "--check=true")[::2] == (130, "good\n") and signal.getsignal(number) == handler


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_the_new_text_is_still_checked_if_render_is_killed_during_the_check(render, daemon, tmp_path, number):
    render("good\n")
    (tmp_path / "t.j2").write_text("broken\n")
    subprocess.run(
        [
            *GOSSIPCTL,
            "render",
            f"--check=kill -{number:d} $PPID; exec sleep 1",
            tmp_path / "t.j2",
            tmp_path / "etc/file",
        ],
        cwd=ROOT,
        timeout=30,
    )
    assert number == signal.SIGKILL or (tmp_path / "etc/file").read_text() == "good\n"
    assert render("broken\n", "--check", f"! grep broken {tmp_path}/etc/file")[::2] == (1, "good\n")


def test_the_original_file_is_saved_when_it_is_first_replaced(render, tmp_path):
    (tmp_path / "etc/file").write_text("by hand\n")
    (tmp_path / "etc/file").chmod(0o600)
    assert render("a\n", "--reload", "false")[0] == 1 and listed(tmp_path / "etc") == ["file"]
    assert render("a\n") == (0, f"gossipctl: the original content is saved in {tmp_path}/etc/.file.orig\n", "a\n")
    assert render("b\n") == (0, "", "b\n")
    kept = tmp_path / "etc/.file.orig"
    assert (kept.read_text(), kept.stat().st_mode & 0o777) == ("by hand\n", 0o600)


def an_acl(user: int) -> bytes:
    """Return an ACL that lets the owner and `user` write, and the group read."""
    entries = [(1, 6, -1), (2, 6, user), (4, 4, -1), (0x10, 6, -1), (0x20, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def permissions(path: Path) -> Any:
    status = path.stat()
    return status.st_mode, status.st_uid, status.st_gid, {name: os.getxattr(path, name) for name in os.listxattr(path)}


@pytest.mark.parametrize("options", [(), ("--reload", "false"), ("--check", "false")])
@pytest.mark.parametrize("attributes", [{}, {"system.posix_acl_access": an_acl(12), "user.note": b"mine"}])
def test_acl_and_attributes_are_preserved_regardless_of_the_directorys_default_acl(
    render, tmp_path, attributes, options
):
    file = tmp_path / "etc/file"
    file.write_text("old\n")
    for name, value in attributes.items():
        os.setxattr(file, name, value)
    os.setxattr(file.parent, "system.posix_acl_default", an_acl(34))
    before = permissions(file)
    assert render("new\n", *options)[2] == ("old\n" if options else "new\n") and permissions(file) == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "directory_mode", "code", "said"),
    [
        (0o666, 0o777, 0, "written in place, not replaced in one step: this user cannot give a new file its owner"),
        (0o644, 0o777, 1, "this user may not write to it, and cannot give a new file its owner and group (12:34)"),
        (0o666, 0o755, 1, "this user may not create files in "),
    ],
)
def test_a_file_of_another_user_keeps_its_owner_or_the_error_says_why_not(
    daemon, tmp_path, mode, directory_mode, code, said
):
    need_root("a file of another user")
    file = tmp_path / "etc/file"
    file.parent.mkdir()
    file.write_text("old\n")
    (tmp_path / "t.j2").write_text("new\n")
    for path, its_mode in (file, mode), (file.parent, directory_mode):
        os.chown(path, 12, 34)
        path.chmod(its_mode)
    before = permissions(file)
    powerless = [need_program("setpriv", "a file of another user"), "--bounding-set=-all"]
    done = subprocess.run(
        [*powerless, *GOSSIPCTL, "--rpc-socket", daemon.path, "render", tmp_path / "t.j2", file],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert (done.returncode, file.read_text(), permissions(file)) == (code, "old\n" if code else "new\n", before)
    assert said in done.stderr


def test_the_reload_command_runs_only_after_a_change(render, tmp_path):
    reload = "--reload", f"cat {tmp_path}/etc/file >>{tmp_path}/log"
    for text in ("a\n", "a\n", "b\n"):
        assert render(text, *reload)[0] == 0
    assert (tmp_path / "log").read_text() == "a\nb\n"
    assert listed(tmp_path / "etc") == ["file"]


def test_after_a_failed_reload_the_old_text_is_restored_and_reloaded(render, tmp_path):
    render("a\n")
    reload = "--reload", f"cat {tmp_path}/etc/file >>{tmp_path}/log; grep a {tmp_path}/etc/file"
    assert render("b\n", *reload)[::2] == (1, "a\n")
    assert (tmp_path / "log").read_text() == "b\na\n" and listed(tmp_path / "etc") == ["file"]


def test_an_interrupted_reload_is_repeated_by_the_next_run(render, tmp_path):
    (tmp_path / "etc/file").write_text("new\n")
    (tmp_path / "etc/.file.old").write_text("old\n")
    assert render("new\n", "--reload", f"touch {tmp_path}/reloaded")[0] == 0
    assert (tmp_path / "reloaded").exists() and listed(tmp_path / "etc") == ["file"]
    (tmp_path / "etc/.file.old").write_text("old\n")
    assert render("new\n", "--reload", f"grep old {tmp_path}/etc/file")[::2] == (1, "old\n")


def test_mode_owner_and_symbolic_link_are_preserved(render, tmp_path):
    (tmp_path / "real").write_text("x")
    os.chmod(tmp_path / "real", 0o640)
    if os.getuid() == 0:
        os.chown(tmp_path / "real", 12, 34)
    before = os.stat(tmp_path / "real")
    os.symlink(tmp_path / "real", tmp_path / "etc/file")
    assert render("new\n")[2] == "new\n" and os.path.islink(tmp_path / "etc/file")
    after = os.stat(tmp_path / "real")
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)


def test_diff_changes_nothing(ctl, tmp_path):
    (tmp_path / "t.j2").write_text("new\n")
    (tmp_path / "file").write_text("old\n")
    code, out, _ = ctl("render", "--diff", str(tmp_path / "t.j2"), str(tmp_path / "file"))
    assert code == 0 and out.endswith("-old\n+new\n") and (tmp_path / "file").read_text() == "old\n"


@pytest.mark.parametrize(("old", "end"), [(None, "@@ -0,0 +1 @@\n+new\n"), (b"\xff\n", "@@\n-\\xff\n+new\n")])
def test_diff_accepts_a_file_that_is_missing_or_not_utf_8(ctl, tmp_path, old, end):
    (tmp_path / "t.j2").write_text("new\n")
    if old:
        (tmp_path / "file").write_bytes(old)
    code, out, _ = ctl("render", "--diff", str(tmp_path / "t.j2"), str(tmp_path / "file"))
    assert code == 0 and out.endswith(end)


def test_a_member_with_a_value_that_the_check_refuses_does_not_exclude_the_others(render, daemon):
    daemon.backend.member_list[1] = a_member("beta", 12, tags={"port": "99999"})
    check = "--check", "! grep -q 99999 {}"
    others = "alpha 192.0.2.11:80\ngamma 192.0.2.13:80\n"
    assert render(LINES, *check)[::2] == (0, others)
    assert render(LINES + "99999\n", *check)[::2] == (1, others)  # the template is at fault, not a member


@pytest.mark.parametrize("failing", [1, 2, 3], ids=["backup", "original", "new text"])
def test_a_copy_that_cannot_be_written_is_not_left_behind(render, tmp_path, monkeypatch, failing):
    (tmp_path / "etc/file").write_text("old\n")
    synced = []

    def fsync(descriptor):
        synced.append(descriptor)
        if len(synced) == failing:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fsync", fsync)
    code, err, text = render("new\n")
    assert (code, text) == (1, "old\n") and os.strerror(errno.EIO) in err
    assert not {".file.old", ".file.orig", ".file.new"} & set(listed(tmp_path / "etc"))


@pytest.mark.slow
def test_a_full_disk_leaves_the_old_content_even_at_a_mount_point(render, tmp_path):
    """Containers mount single files, such as /etc/hosts: these can only be written in place."""
    with small_disk(tmp_path / "disk") as disk:
        (disk.path / "file").write_text("old\n")
        (tmp_path / "etc/file").touch()
        subprocess.run(["mount", "--bind", disk.path / "file", tmp_path / "etc/file"], check=True)
        try:
            assert render("new\n")[::2] == (0, "new\n")
            disk.fill()
            code, err, text = render("x" * 9000)
            assert (code, text) == (1, "new\n") and "not updated: No space left on device" in err
            disk.free()
            assert render("newer\n")[::2] == (0, "newer\n")
        finally:
            subprocess.run(["umount", tmp_path / "etc/file"], check=True)
    assert sorted(listed(tmp_path / "etc")) == [".file.orig", "file"]
    assert (tmp_path / "etc/.file.orig").read_text() == "old\n"


@pytest.mark.parametrize(
    "prefix, advice",
    [
        ("/usr", "apt install python3-jinja2"),
        ("/opt/venv", "/opt/venv/bin/python -m pip install jinja2"),
        ("/home/ann/.local/pipx/venvs/gossipd", "pipx inject gossipd jinja2"),
    ],
)
def test_without_jinja2_the_error_says_how_to_install_it(ctl, monkeypatch, prefix, advice):
    monkeypatch.setitem(sys.modules, "jinja2", None)
    monkeypatch.delitem(sys.modules, "gossipd.ctl.commands.render.command", raising=False)
    monkeypatch.setattr(sys, "executable", f"{prefix}/bin/python")
    monkeypatch.setattr("gossipd.render.jinja_install.which", lambda name: name == "apt")
    monkeypatch.setattr(sys, "prefix", prefix)
    assert ctl("render", "template", "file") == (1, "", f"gossipctl: render needs Jinja2: {advice}\n")


@pytest.fixture
def templates(tmp_path, monkeypatch):
    """Change to a directory with the templates hosts.j2 and roles.j2."""
    monkeypatch.chdir(tmp_path)
    Path("hosts.j2").write_text(LINES)
    Path("roles.j2").write_text("{% for m in members %}\n{{ m.name }} {{ m.tags.role }}\n{% endfor %}\n")


def test_screen_of_updates(transcript, templates):
    lines = [
        "hosts.j2 hosts",
        "hosts.j2 hosts",
        "--diff --tag role=web hosts.j2 hosts",
        "--tag role=wbe hosts.j2 hosts",
    ]
    assert_screen("render/updates", transcript(*(f"render {words}" for words in lines)))


def test_screen_of_members_that_are_left_out(transcript, daemon, templates):
    daemon.backend.member_list += [a_member("a@b", 14), a_member("delta", 15, tags={"role": "two words"})]
    lines = ["render roles.j2 roles", "render --check '! grep -q beta {}' hosts.j2 hosts"]
    assert_screen("render/left-out", transcript(*lines))


def test_screen_of_errors(transcript, daemon, templates):
    os.mkfifo("pipe")
    options = ["--tag 'role=('", "--check 'exit 3'", "--check 'kill -9 $$'", "--reload 'exit 2'"]
    lines = ["hosts hosts.j2", "hosts.j2 -", "hosts.j2 no/hosts", "hosts.j2 pipe"]
    lines += [f"{option} hosts.j2 hosts" for option in options]
    text = transcript(*(f"render {words}" for words in lines))
    daemon.backend.numbers["files_wait_until"] = "another member is found"
    assert_screen("render/errors", text + transcript("render hosts.j2 hosts"))
    assert not Path("hosts").exists()
