"""The formats of `gossipctl query`: folded, JSON and files, and how much memory they take."""

from __future__ import annotations

import errno
import json
import os
import subprocess
import sys
from functools import partial
from hashlib import sha256

import pytest

from gossipd.base.text import to_bytes, to_text
from gossipd.client.operations.outputs import HELD_BYTES_MAX
from gossipd.ctl.commands.query import views
from gossipd.ctl.commands.query.output import directory_view, json_views
from gossipd.ctl.commands.query.output.directory_view import file_name
from gossipd.ctl.text import progress
from gossipd.ctl.text.output import json_line, json_text
from gossipd.ctl.text.payload import payload_json, payload_lines
from gossipd.ctl.text.redrawn_lines import flatten
from tests.support.paths import ROOT
from tests.unit.ctl.cluster import MIB, WAIT_S, long_text

LAUNCHER = (sys.executable, "-I", str(ROOT / "packaging/bin/gossipctl"))

# --- fold ---


@pytest.mark.parametrize("words", [[], ["--batch", "49"]])
def test_equal_outputs_are_printed_once(ctl, cluster, words):
    for number in range(1, 50):
        cluster.add(f"web{number}", b"inactive\n" if number == 48 else b"active\n", Status=3 if number == 48 else 0)
    assert ctl("query", "x", "-o", "fold", *words)[:2] == (
        4,
        "web[1-47,49] (48)\n"
        "  active\n"
        "web48 (1) failed, status 3\n"
        "  inactive\n"
        "\n"
        "ok            48  web[1-47,49]\n"
        "failed         1  web48\n",
    )


def test_groups_span_batches_and_are_ordered_by_success_size_and_name(ctl, cluster):
    for name, output in {"n10": b"ten", "n9": b"nine", "a": b"", "x1": b"two", "b1": b"two"}.items():
        cluster.add(name, output)
    cluster.add("y1", b"two", Status=-9)
    cluster.add("y2", b"", Status=-15, TimedOut=True)
    cluster.add("y3", b"", Status=-9, TimedOut=True)
    assert ctl("query", "x", "-o", "fold", "--batch", "4")[1].partition("\n\n")[0].splitlines() == [
        *("b1,x1 (2)", "  two", "a (1)", "n9 (1)", "  nine", "n10 (1)", "  ten"),
        *("y[2-3] (2) failed, timed out", "y1 (1) failed, signal 9", "  two"),
    ]


def test_groups_of_one_size_are_ordered_by_their_first_names(ctl, cluster):
    for name, output in zip("abcd", [b"outer", b"inner", b"inner", b"outer"], strict=True):
        cluster.add(name, output)
    assert ctl("query", "x", "-o", "fold")[1].startswith("a,d (2)\n  outer\nb,c (2)\n  inner\n")


@pytest.mark.parametrize(("names", "kept_max", "may_differ"), [("a", 0, False), ("ab", 0, True), ("ab", 4999, True)])
def test_only_several_members_may_differ_in_what_they_have_not_kept(ctl, cluster, names, kept_max, may_differ):
    cluster.on_fetch = lambda name: "refused"
    for name in names:
        cluster.add(name, long_text(""), kept_max=kept_max)
    assert ("may differ" in ctl("query", "x", "-o", "fold")[1]) == may_differ


def test_folded_names_and_outputs_are_escaped(ctl, cluster):
    cluster.add("a\x1b[2J", b"\x1b[2J\xff\0\tz\r\nweb1 (1)\n\n\xc3\xa4")
    assert ctl("query", "x", "-o", "fold")[1] == (
        "a\\x1b\\[2J (1)\n  \\x1b[2J\\xff\\x00\tz\n  web1 (1)\n  \n  ä\n\nok             1  a\\x1b\\[2J\n"
    )


def test_groups_that_differ_only_in_the_final_newline_can_be_told_apart(ctl, cluster):
    for name, output in {"a": b"ok", "b": b"ok\n", "c": b"", "d": b"\n"}.items():
        cluster.add(name, output)
    assert ctl("query", "x", "-o", "fold")[1].startswith(
        "a (1)\n  ok\n  [no final newline]\nb (1)\n  ok\nc (1)\nd (1)\n  \n\n"
    )


def test_outputs_that_differ_only_in_overwritten_progress_are_folded(ctl, cluster):
    for name, output in {"a": b"1%\rok\n", "b": b"17%\r\x1b[Kok\n", "c": b"ok\n", "d": b"ok\r\n"}.items():
        cluster.add(name, output)
    assert ctl("query", "x", "-o", "fold")[1].startswith("a,b,c (3)\n  ok\nd (1)\n  ok\n  [CRLF line endings]\n\n")


def test_only_text_loses_what_was_overwritten(ctl, cluster, tmp_path):
    output = b"10%\r\x1b[Kok\r\n\rweb2\x08\x1b[A\r\n"
    cluster.add("a", output)
    assert "  a  ok\n           web2\\x08\\x1b[A\n" in ctl("query", "x")[1]
    for name in ("json", "jsonl"):
        assert json.dumps(output.decode()) in ctl("query", "x", "-o", name)[1]
    ctl("query", "x", "--output-dir", str(tmp_path / "out"))
    assert files(tmp_path / "out") == {"a.out": output}


def test_cut_outputs_count_as_equal_only_if_their_hashes_prove_it(ctl, cluster):
    cluster.on_fetch = lambda name: "refused"
    for name, label in {"a1": 1, "a10": 1, "a2": 2}.items():
        cluster.add(name, long_text(label))
    for name in ("old1", "old2"):
        cluster.add(name, long_text(name), kept_max=0)
    cluster.add("whole", long_text("")[-795:])
    out = ctl("query", "x", "-o", "fold")[1]
    assert [line for line in out.splitlines() if "(" in line or "left out" in line] == [
        *("a[1,10] (2)", "  [4202 bytes left out]"),
        *("old[1-2] (2)", "  [4204 bytes left out] (they may differ from member to member)"),
        *("a2 (1)", "  [4202 bytes left out]"),
        "whole (1)",
    ]


def test_a_thousand_members_fold_into_aligned_rows(ctl, cluster):
    for number in range(1000):
        cluster.add(f"n{number:03}", b"x" * 2000)
    cluster.steps.append({"Type": "ack", "From": "serf", "Unsupported": True})
    assert ctl("query", "x", "-o", "fold")[1] == (
        f"n[000-999] (1000)\n  {'x' * 2000}\n\nok           1000  n[000-999]\nunsupported     1  serf\n"
    )


def test_an_unsupported_member_is_listed_in_every_format(ctl, cluster):
    cluster.steps.append({"Type": "ack", "From": "serf", "Unsupported": True})
    assert "\nunsupported    1  serf\n" in ctl("query", "x")[1]
    document = json.loads(ctl("query", "x", "-o", "json")[1])
    assert (document["acked"], document["unsupported"], document["unknown"]) == (["serf"], ["serf"], [])


NO_HANDLER = {"Type": "ack", "From": "web1", "Declined": True}


@pytest.mark.parametrize(
    ("steps", "warning"),
    [
        ([], "no answer:"),
        ([NO_HANDLER], "no gossipd member has a handler"),
        ([NO_HANDLER, {"Type": "ack", "From": "old", "Unsupported": True}], "no gossipd member that replied has"),
        ([NO_HANDLER, {"Type": "result", "From": "web2", "Status": 1}], "no answer:"),
        ([NO_HANDLER, {"Type": "result", "From": "web2", "Status": 0, "LeftOut": 1}], None),
        ([NO_HANDLER, {"Type": "response", "From": "web2", "Payload": b"yes"}], None),
    ],
    ids=["only Serf", "no handler", "unsupported", "failed", "done", "answered"],
)
def test_members_without_results_are_explained_unless_one_has_succeeded(ctl, cluster, steps, warning):
    cluster.steps += [{"Type": "ack", "From": "serf"}, *steps]
    err = ctl("query", "x")[2]
    assert err.startswith(f"gossipctl: {warning}") if warning else "unknown" not in err


# --- text and JSON, which are written in pieces ---

PAYLOADS = [
    b"",
    b'"payload": null\\\n',
    "ä€😀\n\t".encode() * 300,
    "ä€😀".encode() * 300 + b"\x7f",
    b"\x1b\0" * 900 + "\u2028😀".encode(),
    b"\x7f" + "ä".encode() * 900 + b"\xc3",
    bytes(range(256)) * 7,
    b"NaN Infinity  \n\n",
]


@pytest.fixture
def awkward(cluster, monkeypatch):
    """Give the cluster a successful and a failed member for each of the PAYLOADS, and return those by member."""
    monkeypatch.setattr(json_views, "PIECE_BYTES", 3 * 7)
    monkeypatch.setattr(views, "PIECE_CHARACTERS", 7)
    payloads = {}
    for number, payload in enumerate(PAYLOADS):
        for status in (0, 1):
            name = f'{number}.{status} "payload": null ä'
            cluster.add(name, payload, Status=status)
            payloads[name] = payload or None
    return payloads


def test_json_is_written_as_if_it_had_been_encoded_at_once(ctl, awkward):
    out = ctl("query", "ä\x1b", "-o", "json")[1]
    document = json.loads(out)
    assert out == json_text(document)
    records = document["answers"] + document["results"]
    assert len(records) == len(awkward)
    assert all(payload_json(awkward[record["node"]]).items() <= record.items() for record in records)


def test_json_without_answers_has_empty_arrays(ctl, cluster):
    out = ctl("query", "x", "-o", "json")[1]
    assert out == json_text(json.loads(out)) and '"answers": [],\n  "results": [],\n' in out


def test_json_lines_are_written_as_if_they_had_been_encoded_at_once(ctl, awkward):
    *lines, _ = ctl("query", "x", "-o", "jsonl")[1].splitlines(keepends=True)
    assert len(lines) == len(awkward)
    for line in lines:
        record = json.loads(line)
        assert line == json_line(record | payload_json(awkward[record["node"]]))


def test_text_is_escaped_and_indented_across_pieces(ctl, awkward):
    out = ctl("query", "x")[1]
    for name, payload in list(awkward.items())[2::2]:
        first, *others = payload_lines(to_bytes(flatten(to_text(payload or b""))))
        lines = [f"answer  {name}  {first}".rstrip(), *(" " * (len(name) + 10) + line for line in others)]
        assert "\n".join(lines) + "\n" in out


def peak_mib(cluster, *words):
    """Run a query, and return the peak of gossipctl's resident memory."""
    script = (
        "import sys; from gossipd.ctl.main import main; main(sys.argv[1:]);"
        "sys.stderr.write(open('/proc/self/status').read().partition('VmHWM:')[2].split()[0])"
    )
    with open(os.devnull, "wb") as file:
        argv = [sys.executable, "-c", script, "query", "x", "--rpc-socket", cluster.path, *words]
        return int(subprocess.run(argv, stdout=file, stderr=subprocess.PIPE, cwd=ROOT, timeout=120).stderr) / 1024


@pytest.mark.slow
def test_json_needs_less_than_twice_the_memory_of_the_outputs(cluster):
    def output(number):
        return (b"\xff" if number % 2 else "😀".encode()).ljust(MIB - 2, b"\x01") + b"%02d" % number

    for number in range(HELD_BYTES_MAX // MIB):
        cluster.add(f"n{number}", partial(output, number))
    assert peak_mib(cluster, "-o", "json") < 2 * HELD_BYTES_MAX / MIB


@pytest.mark.slow
@pytest.mark.parametrize("words", [["-o", "text"], ["-o", "jsonl"], ["--output-dir", "DIR"]])
def test_the_other_formats_hold_no_total(cluster, tmp_path, words):
    for number in range(400):
        cluster.add(f"n{number}", partial(long_text, number, 200_000))
    words = [str(tmp_path / "out") if word == "DIR" else word for word in words]
    assert peak_mib(cluster, *words) < 60
    assert len(cluster.fetched) == 400
    for path in tmp_path.glob("out/*"):
        path.unlink()


def test_a_closed_pipe_ends_the_fetching_but_not_the_run(cluster):
    for name in "abc":
        cluster.add(name, long_text(name))
    reader, writer = os.pipe()
    os.close(reader)
    argv = [*LAUNCHER, "query", "x", "--batch", "1", "--rpc-socket", cluster.path]
    done = subprocess.run(argv, stdout=writer, stderr=subprocess.PIPE, timeout=WAIT_S)
    os.close(writer)
    assert (done.returncode, done.stderr, cluster.queries, cluster.fetched) == (0, b"", 3, ["a"])


@pytest.mark.parametrize("text", ["web1," * 40, "漢" * 40])
def test_the_progress_message_never_wraps(monkeypatch, text):
    monkeypatch.setattr(os, "get_terminal_size", lambda descriptor: os.terminal_size((40, 24)))
    shortened = progress._fit_line(text, ", 1 s ")
    assert shortened.endswith("..., 1 s ") and progress.display_width(shortened) == 39
    assert progress._fit_line(text[:5], ", 1 s ") == text[:5] + ", 1 s "
    assert progress._fit_line(text, ", 1" + "0" * 40) == "..., 1" + "0" * 33


# --- --output-dir ---


def files(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_each_output_is_written_byte_for_byte_to_a_private_file(ctl, cluster, tmp_path):
    directory = tmp_path / "new" / "out"
    binary = bytes(range(256)) * 100
    cluster.add("web1", binary)
    cluster.add("web2", b"")
    cluster.add("../x", b"no newline", Status=1)
    assert ctl("query", "x", "--output-dir", str(directory)) == (
        4,
        "ok             2  web[1-2]\nfailed         1  ../x\n",
        "",
    )
    assert files(directory) == {"web1.out": binary, "web2.out": b"", "%2E.%2Fx.out": b"no newline"}
    assert {path.stat().st_mode & 0o777 for path in directory.iterdir()} == {0o600}


@pytest.mark.parametrize(
    ("member", "name"),
    [("a.B_c-1", "a.B_c-1"), ("-rf", "%2Drf"), ("%2Drf", "%252Drf"), ("ä \udcff~", "%C3%A4%20%FF%7E")],
)
def test_a_file_name_is_neither_a_path_nor_an_option(member, name):
    assert file_name(member) == name + ".out"


@pytest.mark.parametrize(("member", "start"), [("a" * 252, "a" * 218), ("/" + "a" * 249, "%2F" + "a" * 215)], ids=len)
def test_a_long_file_name_ends_with_the_hash_of_the_member(member, start):
    assert file_name(member) == f"{start}~{sha256(member.encode()).hexdigest()[:32]}.out"


def test_names_that_are_too_long_for_a_file_stay_distinct(ctl, cluster, tmp_path):
    names = [start + "ä" * 62 + end for start in ("", "a", "ab") for end in "12"]
    for name in names:
        cluster.add(name, name.encode())
    assert ctl("query", "x", "--output-dir", str(tmp_path / "out"))[::2] == (0, "")
    assert files(tmp_path / "out") == {file_name(name): name.encode() for name in names}
    assert all("%" not in file_name(name).partition("~")[0][-2:] for name in names)
    assert file_name("/" * 83 + "ab") == "%2F" * 83 + "ab.out"


def test_links_in_the_directory_never_lead_to_another_file(ctl, cluster, tmp_path):
    directory, other = tmp_path / "out", tmp_path / "other"
    directory.mkdir()
    other.write_bytes(b"precious")
    (directory / "hard.out").hardlink_to(other)
    (directory / "soft.out").symlink_to(other)
    os.mkfifo(directory / "fifo.out")
    for name in ("soft", "hard", "fifo"):
        cluster.add(name, b"new")
    code, _, err = ctl("query", "x", "--output-dir", str(directory))
    assert code == 1 and f"cannot write the output of soft to {directory}: the file is a symbolic link\n" in err
    assert files(directory) == {"soft.out": b"precious", "hard.out": b"new", "fifo.out": b"new"}
    assert (directory / "hard.out").stat().st_mode & 0o777 == 0o600


def test_each_error_names_all_members_whose_outputs_it_has_kept_from_being_written(ctl, cluster, tmp_path):
    directory = tmp_path / "out"
    (directory / "b.out").mkdir(parents=True)
    for name in "ac":
        (directory / f"{name}.out").symlink_to("elsewhere")
    for name in "abcd":
        cluster.add(name, b"new")
    code, _, err = ctl("query", "x", "--output-dir", str(directory))
    assert code == 1 and err.splitlines()[:2] == [
        f"gossipctl: cannot write the output of a, c to {directory}: the file is a symbolic link",
        f"gossipctl: cannot write the output of b to {directory}: Is a directory",
    ]


@pytest.mark.parametrize(("limit", "shown"), [(18, "web2.out, web3.out"), (8, "web2.out and 1 more")])
def test_files_of_an_earlier_run_are_kept_and_named(ctl, cluster, tmp_path, monkeypatch, limit, shown):
    monkeypatch.setattr(directory_view, "STALE_CHARACTERS_MAX", limit)
    directory = tmp_path / "out"
    directory.mkdir()
    earlier = dict.fromkeys(["web1.out", "web2.out", "web3.out", "web4.out.bak"], b"earlier")
    for name, content in earlier.items():
        (directory / name).write_bytes(content)
    cluster.add("web1", b"")
    code, _, err = ctl("query", "x", "--output-dir", str(directory))
    assert (code, err) == (0, f"gossipctl: warning: {directory} also has files that are not from this run: {shown}\n")
    assert files(directory) == earlier | {"web1.out": b""}


@pytest.mark.parametrize(
    ("error", "code", "written"),
    [(OSError(errno.ENOSPC, "No space left on device"), 1, {"b.out": b"b"}), (KeyboardInterrupt, 130, {"a.out": b"a"})],
)
def test_a_full_disk_or_ctrl_c_leaves_no_partial_file(ctl, cluster, tmp_path, monkeypatch, error, code, written):
    write, errors = directory_view.DirectoryView._write_temporary, {b"a": error}

    def write_or_fail(self, data):
        write(self, b"partial" if data in errors else data)
        if data in errors:
            raise errors.pop(data)

    monkeypatch.setattr(directory_view.DirectoryView, "_write_temporary", write_or_fail)
    for name in "ab":
        cluster.add(name, name.encode())
    found, _, err = ctl("query", "x", "--output-dir", str(tmp_path / "out"))
    assert (found, files(tmp_path / "out")) == (code, written)
    assert code == 130 or err == f"gossipctl: cannot write the output of a to {tmp_path}/out: No space left on device\n"


@pytest.mark.parametrize("path", ["file", "file/below"])
def test_nothing_is_sent_if_the_directory_cannot_be_used(ctl, cluster, tmp_path, path):
    (tmp_path / "file").touch()
    cluster.add("a", b"a")
    error = f"gossipctl: --output-dir: cannot write to {tmp_path / path}: Not a directory\n"
    assert ctl("query", "x", "--output-dir", str(tmp_path / path)) == (1, "", error)
    assert cluster.queries == 0


def test_an_acknowledgement_gets_no_file_and_the_last_output_of_a_member_is_kept(ctl, cluster, tmp_path):
    cluster.steps.append({"Type": "ack", "From": "serf"})
    for name, output in {"a": b"", "b": b"result"}.items():
        cluster.steps.append({"Type": "response", "From": name, "Payload": b"response"})
        cluster.add(name, output, Status=1)
    assert ctl("query", "x", "--output-dir", str(tmp_path / "out"))[0] == 4
    assert files(tmp_path / "out") == {"a.out": b"response", "b.out": b"result"}


def test_an_empty_directory_is_explained(ctl, cluster, tmp_path):
    cluster.steps.append({"Type": "ack", "From": "serf"})
    assert ctl("query", "x", "--output-dir", str(tmp_path / "out"))[2].startswith("gossipctl: no answer: ")


def test_a_disk_that_is_full_from_the_start_keeps_no_file_and_nothing_is_sent(ctl, cluster, tmp_path, monkeypatch):
    def write_and_fail(self, data, write=directory_view.DirectoryView._write_temporary):
        write(self, b"")
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(directory_view.DirectoryView, "_write_temporary", write_and_fail)
    code = ctl("query", "x", "--output-dir", str(tmp_path / "out"))[0]
    assert (code, files(tmp_path / "out"), cluster.queries) == (1, {}, 0)
