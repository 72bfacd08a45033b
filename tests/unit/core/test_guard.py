"""Tests which exceptions a `Guard` catches."""

from __future__ import annotations

import pytest

from gossipd.core.guard import Guard, raise_location


def test_an_exception_is_reported_and_ends_only_its_block():
    reported = []
    error = KeyError("bug")
    with Guard(reported.append):
        raise error
    assert reported == [error]


def test_by_default_the_exception_is_raised_again():
    with pytest.raises(KeyError), Guard():
        raise KeyError("bug")


@pytest.mark.parametrize("kind", [KeyboardInterrupt, SystemExit])
def test_a_request_to_exit_is_never_caught(kind):
    reported = []
    with pytest.raises(kind), Guard(reported.append):
        raise kind
    assert reported == []


def test_an_exception_is_located_where_it_was_raised_or_else_named_by_its_type():
    def fail():
        raise KeyError("bug")

    with pytest.raises(KeyError) as caught:
        fail()
    assert raise_location(caught.value) == f"{__name__}:{fail.__code__.co_firstlineno + 1}"
    assert raise_location(KeyError("bug")) == "KeyError"
