"""Finding the members that a template or a check rejects. Each member's name is one digit."""

from __future__ import annotations

from contextlib import suppress
from itertools import product

import pytest

from gossipd.ctl.commands.render.rejections import CONFIRMATIONS, render_without_rejected
from gossipd.render.managed_file import CheckFailed


def render(names, rejects):
    """Return the text and the rejected members, if the text is all names and `rejects(text)` rejects it."""

    def renderer(members):
        text = "".join(member["name"] for member in members)
        if rejects(text):
            raise CheckFailed(f"rejected {text}")
        return text

    return render_without_rejected([{"name": name} for name in names], renderer, renderer)


@pytest.mark.parametrize(
    ("names", "rejects", "text"),
    [
        pytest.param("012", lambda text: False, "012", id="none"),
        pytest.param("012345678", lambda text: "2" in text and "7" in text, "01234568", id="two conflict"),
        pytest.param("012345678", lambda text: "0" in text and len(text) > 1, "12345678", id="one against all"),
        pytest.param("012345678", lambda text: "3" in text or not text, "01245678", id="must not be empty"),
        pytest.param("012", lambda text: "0" in text or "1" in text, "2", id="most are rejected alone"),
        pytest.param("01234", lambda text: text != "" and text != "2", "2", id="only the middle one is good"),
        pytest.param("01234", lambda text: text != "0", "0", id="only the first is good"),
        pytest.param("01234", lambda text: text != "4", "4", id="only the last is good"),
        pytest.param("01234", lambda text: len(text) > 3, "012", id="a minority does not fit"),
    ],
)
def test_the_members_at_fault_are_left_out(names, rejects, text):
    found, left_out = render(names, rejects)
    assert (found, set(left_out)) == (text, set(names) - set(text))


@pytest.mark.parametrize(
    ("names", "rejects"),
    [
        pytest.param("01234", lambda text: True, id="everything"),
        pytest.param("01234", lambda text: text != "", id="any member"),
        pytest.param("01234", lambda text: len(text) > 1, id="any two"),
        pytest.param("01234", lambda text: len(text) > 2, id="any three"),
        pytest.param("0123", lambda text: len(text) > 2, id="half do not fit"),
        pytest.param("01234", lambda text: text != "2", id="every sample"),
    ],
)
def test_members_are_not_blamed_for_the_template_or_the_check(names, rejects):
    with pytest.raises(CheckFailed, match=f"^rejected {names}$"):
        render(names, rejects)


def test_each_member_gets_the_reason_of_its_own_rejection():
    assert render("012", lambda text: "1" in text) == ("02", {"1": "rejected 01"})


def test_one_bad_member_in_a_thousand_takes_few_attempts():
    attempts = []
    _, left_out = render("0" * 370 + "1" + "0" * 629, lambda text: attempts.append(text) or "1" in text)
    assert list(left_out) == ["1"] and len(attempts) <= 25 + 2 * CONFIRMATIONS


def test_no_pattern_of_failures_in_the_first_nine_checks_costs_a_member():
    outcomes = set()
    for failures in map(iter, product([True, False], repeat=9)):
        with suppress(CheckFailed):
            outcomes.add(render("012", lambda text, failures=failures: next(failures, False))[0])
    assert outcomes == {"012"}
