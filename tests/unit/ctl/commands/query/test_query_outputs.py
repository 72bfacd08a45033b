"""How `gossipctl query` shows long outputs, and what it says about those that stay incomplete."""

from __future__ import annotations

import json

import pytest

from gossipd.client.blocking import Answer
from gossipd.client.operations import outputs
from gossipd.client.operations.arrivals import Arrival, Omission
from gossipd.ctl.commands.query import views
from gossipd.ctl.commands.query.output.text_view import TextView
from tests.support.jsondocs import schema_problems
from tests.support.screens import assert_screen
from tests.unit.ctl.cluster import long_text


def query_json(ctl, *words):
    """Run a query, check that its records agree with its lists and warnings, and return the records by member."""
    code, out, err = ctl("query", "x", "-o", "json", *words)
    document = json.loads(out)
    assert schema_problems(document, "QUERY") == []
    assert [record["node"] for record in document["answers"]] == document["answered"]
    assert sorted(record["node"] for record in document["results"]) == sorted(document["done"] + document["failed"])
    records = {record["node"]: record for record in document["answers"] + document["results"]}
    for record in records.values():
        assert bool(record["left_out"]) == bool(record["left_out_why"])
        assert not record["left_out"] or f" is incomplete: {record['left_out_why']}\n" in err
    return code, records, err


def test_a_long_output_is_an_answer_like_a_short_one(ctl, cluster):
    cluster.add("a", b"x" * 2000 + b"\nend\n")
    assert ctl("query", "x", "--no-ack") == (
        0,
        f"answer  a  {'x' * 2000}\n           end\n\nanswered    1  a\nno reply    0\n",
        "",
    )


def test_a_failed_fetch_leaves_the_end_of_the_output_and_the_exit_status(ctl, cluster):
    for name in ("web1", "web2", "web3"):
        cluster.add(name, long_text(name))
    cluster.on_fetch = {"web1": "refused\x1b", "web2": "refused\x1b"}.get
    code, out, err = ctl("query", "x", "--no-ack")
    assert (code, err) == (0, "gossipctl: output of web1, web2 is incomplete: cannot fetch it: refused\\x1b\n")
    assert "done    web1  [4204 bytes left out]\n" in out
    assert out.endswith("answered    1  web3\ndone        2  web1, web2\nno reply    0\n")


def test_a_bug_in_the_dispatcher_is_reported_instead_of_hanging(ctl, cluster, monkeypatch):
    monkeypatch.setattr(TextView, "add", lambda self, arrival: 1 / 0)
    cluster.add("a", long_text("a"))
    assert ctl("query", "x") == (1, "", "gossipctl: internal error: ZeroDivisionError: division by zero\n")


def test_json_lists_long_outputs_as_results_in_their_order_of_arrival(ctl, cluster):
    cluster.add("long", long_text("long"))
    cluster.add("short", b"ok")
    cluster.add("cut", long_text("cut"), kept_max=0)
    cluster.add("failed", long_text("failed"), Status=3)
    code, records, _ = query_json(ctl)
    assert (code, records["long"]["payload"].encode()) == (4, long_text("long"))
    assert [(name, record["type"], record["left_out"]) for name, record in records.items()] == [
        ("short", "answer", 0),
        ("long", "result", 0),
        ("cut", "result", 4203),
        ("failed", "result", 0),
    ]


@pytest.mark.parametrize(
    ("output_format", "labels", "is_cut"),
    [("json", "11", True), ("fold", "12", True), ("fold", "11", False), ("jsonl", "12", False), ("text", "12", False)],
)
def test_formats_that_hold_the_outputs_have_a_total(ctl, cluster, monkeypatch, output_format, labels, is_cut):
    monkeypatch.setattr(outputs, "HELD_BYTES_MAX", 5000)
    for name, label in zip("ab", labels, strict=True):
        cluster.add(name, long_text(label))
    code, _, err = ctl("query", "x", "-o", output_format)
    assert (code, err.startswith("gossipctl: output of b is incomplete: ")) == (0, is_cut)


def test_the_screen_with_the_reasons_for_incomplete_outputs():
    lines = []
    for omission in (value for name, value in vars(Omission).items() if name.isupper()):
        arrival = Arrival(Answer({}), 0.0)
        arrival.omission = omission
        arrival.fetch_error = "timed out"
        lines.append(f"{omission}: {views.describe_omission(arrival)}\n")
    assert_screen("query/omissions", "".join(lines))
