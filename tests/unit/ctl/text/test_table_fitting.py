"""The steps in which a table gives way to a narrow terminal."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.base.text import display_width
from gossipd.ctl.text.columns import KEEP, MINOR, NAMES, PATH, REASON, TEXT, WHOLE
from gossipd.ctl.text.table_fitting import fit_table

HOST = "gke-shop-default-pool-x7kq"
TAGS = "a=1," * 9 + "z=26"
COLUMNS = {
    "NAME": (NAMES, f"{HOST}.example.com"),
    "ADDRESS": (WHOLE, "10.0.0.1:7946"),
    "STATUS": (KEEP, "failed"),
    "RTT": (MINOR, "0.4ms"),
    "TAGS": (TEXT, TAGS),
}


def fit(columns, width, **options):
    """Return the cells that are shown of a table with one row, and what the table lacks."""
    roles, row = zip(*columns.values(), strict=True)
    text, losses = fit_table(list(columns), [list(row)], roles, width, **options)
    return [cell.strip() for cell in text.splitlines()[1].split("  ") if cell], losses


def tags(count):
    return "a=1," * count + "…"


@pytest.mark.parametrize(
    ("width", "cells"),
    [
        (110, [f"{HOST}.example.com", "10.0.0.1:7946", "failed", "0.4ms", TAGS]),
        (109, [f"{HOST}…", "10.0.0.1:7946", "failed", "0.4ms", TAGS]),
        (99, [f"{HOST}…", "10.0.0.1:7946", "failed", "0.4ms", TAGS]),
        (98, [f"{HOST}…", "10.0.0.1:7946", "failed", "0.4ms", tags(9)]),
        (91, [f"{HOST}…", "10.0.0.1:7946", "failed", "0.4ms", tags(7)]),
        (90, [f"{HOST}…", "10.0.0.1:7946", "failed", tags(9)]),
        (72, [f"{HOST}…", "10.0.0.1:7946", "failed", tags(4)]),
        (71, [f"{HOST}…", "failed", tags(8)]),
        (57, [f"{HOST}…", "failed", tags(4)]),
        (56, ["gke-shop-def…lt-pool-x7kq…", "failed", tags(4)]),
        (46, ["gke-sho…ol-x7kq…", "failed", tags(4)]),
        (45, [f"{HOST}…", "failed"]),
        (10, ["gke-sho…ol-x7kq…", "failed"]),
    ],
)
def test_each_step_is_taken_only_if_it_is_needed(width, cells):
    assert fit(COLUMNS, width)[0] == cells


@pytest.mark.parametrize(
    ("width", "losses"),
    [
        (110, ""),
        (109, "NAME is cut"),
        (90, "NAME and TAGS are cut; RTT is hidden"),
        (45, "NAME is cut; ADDRESS, RTT and TAGS are hidden"),
    ],
)
def test_the_losses_name_each_column(width, losses):
    assert fit(COLUMNS, width)[1] == losses


@pytest.mark.parametrize(
    ("width", "cells"),
    [
        (73, ["web1", TAGS, "port refused, seen by db1"]),
        (72, ["web1", TAGS, "port refused…"]),
        (41, ["web1", tags(4), "port refused…"]),
        (40, ["web1", "port refused…"]),
        (19, ["web1", "port refused…"]),
        (18, ["web1"]),
    ],
)
def test_a_reason_is_reduced_to_its_gist_and_outlasts_other_texts(width, cells):
    columns = {"NAME": (NAMES, "web1"), "TAGS": (TEXT, TAGS), "REASON": (REASON, "port refused, seen by db1")}
    assert fit(columns, width)[0] == cells


def test_a_reason_without_a_gist_is_cut_further_than_other_texts():
    columns = {"NAME": (NAMES, "web1"), "REASON": (REASON, "its unit is not active")}
    assert fit(columns, 19) == (["web1", "its unit is…"], "REASON is cut")


def test_columns_are_hidden_from_the_right_and_an_empty_one_is_no_loss():
    columns = {"NAME": (NAMES, "web1"), "A": (MINOR, "1"), "B": (MINOR, "2"), "REASON": (REASON, "")}
    assert fit(columns, 10) == (["web1", "1", "2"], "")
    assert fit(columns, 9) == (["web1", "1"], "B is hidden")


def test_a_text_column_counts_even_if_only_one_row_has_a_text():
    rows = [["a", "", ""], ["b", TAGS, TAGS], ["c", "", ""]]
    for width, cells, losses in [(48, [tags(4), tags(4)], "X and Y are cut"), (47, [TAGS], "Y is hidden")]:
        text, lacking = fit_table(["NAME", "X", "Y"], rows, [NAMES, TEXT, TEXT], width)
        assert (text.splitlines()[2].split(), lacking) == (["b", *cells], losses)


def test_a_path_loses_its_start():
    assert fit({"KEY": (KEEP, "key"), "FROM": (PATH, "/etc/gossipd/conf.d/a.toml")}, 25)[0] == [
        "key",
        "…/conf.d/a.toml",
    ]


def test_a_name_cannot_be_taken_for_a_member_without_a_row():
    assert fit({"NAME": (NAMES, "db.fra.example.com")}, 17, member_names=["db.ams.example.com"])[0] == ["db.fra…"]


@pytest.mark.parametrize(
    ("other", "shown"),
    [
        ("db1", "prod-eu-cen…t-node-pool"),
        ("prod-eu-central-101-frontend-001-default-node-pool", "prod-eu-central-001-fr…"),
        ("prod-eu-central-001-frontend-101-default-node-pool", "…-001-default-node-pool"),
    ],
)
def test_a_name_is_cut_where_it_does_not_differ_from_those_of_other_members(other, shown):
    name = "prod-eu-central-001-frontend-001-default-node-pool"
    assert fit({"NAME": (NAMES, name), "TAGS": (TEXT, TAGS)}, 45, member_names=[name, other])[0] == [shown, tags(4)]


def test_names_that_would_look_alike_stay_whole_at_the_expense_of_the_texts():
    names = [f"{'a' * 18}{number}{'z' * 18}" for number in (1, 2)]
    text, losses = fit_table(["NAME", "TAGS"], [[name, TAGS] for name in names], [NAMES, TEXT], 40)
    assert (text.split(), losses) == (["NAME", *names], "TAGS is hidden")


def test_the_color_stays_with_its_column(terminal, monkeypatch):
    terminal(80, 24)
    monkeypatch.delenv("NO_COLOR")
    monkeypatch.setenv("TERM", "xterm")
    assert fit(COLUMNS, 45, color_column=2)[0][1] == "\x1b[31mfailed\x1b[0m"
    states = {"A": (KEEP, "up"), "B": (MINOR, "down")}
    assert [fit(states, 5, color_column=column)[0] for column in (0, 1)] == [["\x1b[32mup\x1b[0m"], ["up"]]


@pytest.mark.parametrize("seed", range(1, 4))
def test_any_table_fits_with_distinct_names_and_whole_states_and_addresses(seed):
    rng = Random(seed)
    words = ["web", "production", "1", "22", "東京", "e\u0301", "x" * 60, "internal"]

    def phrase(separators):
        return "".join(rng.choice(words) + rng.choice(separators) for _ in range(rng.randrange(5)))

    for _ in range(30):
        width = rng.choice([40, 60, 80, 160])
        start = phrase("-")
        rows = [
            [f"{start}n{number}.{phrase('.')}", f"[2001:db8::{number}]:7946", "failed", "5", phrase("/"), phrase(" ")]
            for number in range(rng.randint(1, 12))
        ]
        heading = ["NAME", "ADDRESS", "STATUS", "N", "FROM", "REASON"]
        text, losses = fit_table(heading, rows, [NAMES, WHOLE, KEEP, MINOR, PATH, TEXT], width)
        shown = [line.split() for line in text.splitlines()[1:]]
        assert max(map(display_width, text.splitlines())) <= width
        assert len({cells[0] for cells in shown}) == len(rows)
        assert all("failed" in cells and cells[1] in ("failed", row[1]) for cells, row in zip(shown, rows, strict=True))
        assert bool(losses) == (shown != [" ".join(row).split() for row in rows])
