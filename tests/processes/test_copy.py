"""`gossipctl copy` with large files, checks and differences, with real daemons and the example handler."""

from __future__ import annotations

import json
import shlex
import shutil
import sys
from base64 import b64encode
from math import inf
from pathlib import Path
from random import Random

import pytest

from gossipd.client.operations import copy_pieces
from gossipd.client.operations.signing import Signer
from gossipd.client.operations.signing_errors import SigningError
from gossipd.ctl.text import progress
from gossipd.model.commands import copy_script
from gossipd.model.commands.copy_script import FILE_BYTES_MAX
from tests.processes import test_rolling
from tests.support.processes import wait_until
from tests.support.slow import sized

pytestmark = pytest.mark.slow
ctl = test_rolling.ctl
example = test_rolling.example

NAMES = ("web1", "web2", "web3")
FULL_PIECE_BYTES = copy_script.PIECE_BYTES
PIECE_BYTES = sized(FULL_PIECE_BYTES // 16, FULL_PIECE_BYTES)
THREE_PIECES = 2 * PIECE_BYTES + 1


@pytest.fixture
def paths(lab, example, monkeypatch):
    """Start members with their own home and stages, which first run their file `hook`. Return their destinations."""
    # The stages that a test abandons are removed with the lab.
    script = (
        "HOME=~/$SERF_SELF_NAME.state; cd; [ ! -e hook ] || . ./hook; "
        'eval "$(sed "s|/dev/shm/gossipd-pieces|$HOME/gossipd-pieces|; s|in /dev/shm |in $HOME |")"'
    )
    on, _, signers = example.split("\n")
    test_rolling.start_members(lab, f"{on}\nrun = {json.dumps(script)}\n{signers}", NAMES)
    monkeypatch.setattr(copy_script, "PIECE_BYTES", PIECE_BYTES)
    monkeypatch.chdir(lab.directory)
    return [lab.directory / f"{name}.state/file" for name in NAMES]


def source(size):
    Path("file").write_bytes(content := Random(1).randbytes(size))
    Path("file").chmod(0o644)
    return content


def copy(ctl, *options):
    """Return the exit status, the document, the output of each member and the warnings."""
    code, out, err = ctl("copy", "--tag=role=web", "--json", *options, "file", "~/")
    document = json.loads(out)
    records = document["answers"] + document["results"]
    outputs = {record["node"]: record["payload"] for record in records}
    assert len(outputs) == len(records)
    return code, document, outputs, err


def before_second_piece(monkeypatch, action):
    original = copy_pieces.piece_payload

    def piece_payload(copy, run_id, number):
        if number == 2:
            action()
        return original(copy, run_id, number)

    monkeypatch.setattr(copy_pieces, "piece_payload", piece_payload)


@pytest.fixture
def signatures(monkeypatch):
    made = []
    sign = Signer.sign
    monkeypatch.setattr(Signer, "sign", lambda self, nodes: made.append(sign(self, nodes)))
    return made


def test_a_large_file_goes_only_to_members_that_lack_it(lab, ctl, paths, signatures, monkeypatch):
    monkeypatch.setattr(copy_script, "PIECE_BYTES", FULL_PIECE_BYTES)
    size, signed = sized((2 * FULL_PIECE_BYTES + 1, 5), (FILE_BYTES_MAX, 26))
    content = source(size)
    paths[0].write_bytes(content)
    paths[1].write_bytes(b"old")
    code, document, outputs, err = copy(ctl, "--backup", "--check=test -s {}")
    assert (code, err, sorted(document["answered"]), document["done"]) == (0, "", list(NAMES), [])
    assert [outputs[name].split()[0] for name in NAMES] == ["unchanged", "replaced", "created"]
    assert all(path.read_bytes() == content for path in paths) and not list(lab.directory.glob("*/gossipd-pieces*"))
    assert "piece 1" not in lab.agents["web1"].log_text()
    for agent in lab.agents.values():
        assert b64encode(content[FULL_PIECE_BYTES:][:12]).decode() not in agent.log_text()
    assert (len(signatures), copy(ctl)[0], len(signatures)) == (signed, 0, signed + 1)


def test_a_small_file_is_one_query_and_batches_share_the_signatures_of_a_large_one(ctl, paths, signatures, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    drawn = []
    monkeypatch.setattr(progress, "_write_unbuffered", drawn.append)
    source(PIECE_BYTES)
    assert (copy(ctl, "--check=test -s {}")[0], len(signatures)) == (0, 1)
    content = source(PIECE_BYTES + 1)
    code, _, _, err = copy(ctl, "--batch=1")
    assert (code, len(signatures), err.count("3 more signatures")) == (0, 5, 1)
    assert all(f"sending piece {number} of 2" in "".join(drawn) for number in (1, 2))
    assert all(path.read_bytes() == content for path in paths)


@pytest.mark.parametrize(("first_s", "count"), [(0, 4), (0.5, 4), (0.6, 3), (1, 2), (1.1, 1), (100, 1)])
def test_fewer_pieces_are_under_way_after_a_slow_first_one(first_s, count):
    assert copy_pieces.pieces_at_once(first_s) == count


@pytest.fixture
def held_pieces(paths, monkeypatch):
    """Make web1 hold its later pieces until the file `go` exists. Each first adds a character to the returned file."""
    monkeypatch.setattr(copy_pieces, "UNDER_WAY_S", inf)
    (held := paths[0].with_name("held")).touch()
    hook = "printf x >>held; for i in $(seq 600); do [ ! -e go ] || break; sleep 0.1; done"
    before_second_piece(monkeypatch, lambda: paths[0].with_name("hook").write_text(hook))
    return held


def when_four_pieces_are_held(monkeypatch, held, action):
    """Run `action` before the results of the second piece are read, and then release the pieces."""
    confirm = copy_pieces.PieceSender._confirm

    def delayed(self, number, sent):
        if number == 2:
            wait_until(lambda: held.read_text() == "xxxx", "web1 has four pieces")
            action()
            held.with_name("go").touch()
        confirm(self, number, sent)

    monkeypatch.setattr(copy_pieces.PieceSender, "_confirm", delayed)


def test_four_pieces_are_under_way_at_once(ctl, paths, held_pieces, signatures, monkeypatch):
    content = source(7 * PIECE_BYTES)
    signed = []
    when_four_pieces_are_held(monkeypatch, held_pieces, lambda: signed.append(len(signatures)))
    assert (copy(ctl)[0], signed) == (0, [1 + 1 + 4])
    assert all(path.read_bytes() == content for path in paths)


def test_all_pieces_under_way_are_resumed_after_one_reconnection(lab, ctl, paths, held_pieces, monkeypatch):
    def restart():
        senders[0].client.stats()  # It reads the acknowledgements.
        with lab.agents["lb"].quick_restart(join=[lab.agents["web1"].gossip]):
            lab.agents["lb"].kill()

    senders = []
    reconnections = []
    start_piece = copy_pieces.PieceSender._start_piece

    def noting_start(self, *arguments):
        senders.append(self)
        self.on_reconnect = reconnections.append
        return start_piece(self, *arguments)

    monkeypatch.setattr(copy_pieces.PieceSender, "_start_piece", noting_start)
    content = source(7 * PIECE_BYTES)
    when_four_pieces_are_held(monkeypatch, held_pieces, restart)
    assert ctl("copy", "--node=web1", "file", "~/")[0] == 0
    assert (len(reconnections), paths[0].read_bytes() == content) == (1, True)


def test_a_member_that_loses_its_pieces_fails_alone_and_is_resumed(ctl, paths):
    content = source(THREE_PIECES)
    with pytest.MonkeyPatch.context() as patch:
        before_second_piece(patch, lambda: shutil.rmtree(*paths[1].parent.glob("gossipd-pieces*")))
        code, document, outputs, err = copy(ctl, "--batch=2")
    assert (code, document["answered"], document["failed"], document["not_asked"]) == (4, ["web1"], ["web2"], ["web3"])
    assert outputs["web2"].startswith("not copied: piece 2 of 3 failed: the earlier pieces are gone")
    assert ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))[0] == 0
    assert all(path.read_bytes() == content for path in paths)


def test_a_member_that_dies_fails_alone(lab, ctl, paths, monkeypatch):
    source(THREE_PIECES)
    before_second_piece(monkeypatch, lab.agents["web2"].kill)
    code, _, outputs, _ = copy(ctl)
    assert (code, [path.exists() for path in paths]) == (4, [True, False, True])
    assert outputs["web2"] == "not copied: the member did not confirm piece 2 of 3\n"


@pytest.mark.alone
def test_a_member_that_hangs_holds_up_the_others_only_until_the_timeout(ctl, paths, monkeypatch):
    source(THREE_PIECES)
    monkeypatch.setattr(copy_pieces, "PIECE_TIMEOUT_S", 3.0)
    before_second_piece(
        monkeypatch, lambda: paths[1].with_name("hook").write_text("until [ ! -e hook ]; do sleep 0.1; done")
    )
    code, document, _, _ = copy(ctl)
    paths[1].with_name("hook").unlink()
    assert (code, document["failed"], [path.exists() for path in paths]) == (4, ["web2"], [True, False, True])


@pytest.mark.parametrize(("error", "status"), [(KeyboardInterrupt(), 130), (SigningError("no touch"), 4)])
def test_an_interrupted_transfer_changes_nothing_and_says_so(ctl, paths, monkeypatch, error, status):
    def interrupt():
        raise error

    source(THREE_PIECES)
    paths[0].with_name("hook").write_text("seq 5000; exit 1")  # an output that has to be fetched
    before_second_piece(monkeypatch, interrupt)
    code, _, outputs, err = copy(ctl)
    assert (code, any(path.exists() for path in paths), "To cancel" in err) == (status, False, False)
    assert outputs["web2"] == outputs["web3"] == "not copied: the transfer was interrupted\n"


def test_equal_differences_are_folded_and_a_plain_dry_run_signs_nothing(lab, ctl, paths, signatures):
    Path("file").write_text("new\n")
    (old := lab.directory / "old").write_text("old\n")
    words = ["--dry-run", "--tag=role=web", "--batch=1", "--pause=1h", "--allow-private", "file", str(old)]
    assert (json.loads(ctl("copy", "--json", *words)[1])["batches"], signatures) == ([[name] for name in NAMES], [])
    code, out, _ = ctl("copy", "--diff", *words)
    assert (code, out.splitlines()[0], out.count("  -old\n  +new\n"), old.read_text()) == (
        0,
        "web[1-3] (3)",
        1,
        "old\n",
    )
