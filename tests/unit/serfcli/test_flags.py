"""Go's flag syntax, as the real program was seen to read it."""

from __future__ import annotations

import pytest

from gossipd.serfcli.flags import DURATION, LIST, SWITCH, TEXT, WHOLE, FlagError, Flags, parse_flags
from gossipd.serfcli.output import Failed

KINDS = {"text": TEXT, "on": SWITCH, "list": LIST, "more": f"{LIST}:list", "whole": WHOLE, "time": DURATION}


@pytest.mark.parametrize(
    "argv, given, words",
    [
        (["-text=a", "x"], {"text": "a"}, ["x"]),
        (["--text", "a"], {"text": "a"}, []),
        (["-text", "-on"], {"text": "-on"}, []),
        (["-text="], {"text": ""}, []),
        (["-text=a=b"], {"text": "a=b"}, []),
        (["-text=a", "-text=b"], {"text": "b"}, []),
        (["-on", "true"], {"on": True}, ["true"]),
        (["-on=f", "-on=T"], {"on": True}, []),
        (["-list=a", "-more", "b", "-list=c"], {"list": ["a", "b", "c"]}, []),
        (["x", "-on"], {}, ["x", "-on"]),
        (["--", "-on"], {}, ["-on"]),
        (["-", "-on"], {}, ["-", "-on"]),
        (["", "-on"], {}, ["", "-on"]),
        (["-whole=-10"], {"whole": -10}, []),
        (["-time=1m30s"], {"time": 90.0}, []),
    ],
)
def test_flags_are_read_as_go_reads_them(argv, given, words):
    flags = parse_flags(KINDS, argv)
    assert (flags.given, flags.words) == (given, words)


@pytest.mark.parametrize(
    "argv, text",
    [
        (["-bogus"], "flag provided but not defined: -bogus"),
        (["---text"], "bad flag syntax: ---text"),
        (["-=x"], "bad flag syntax: -=x"),
        (["-text"], "flag needs an argument: -text"),
        (["-on="], 'invalid boolean value "" for -on: parse error'),
        (["-on=yes"], 'invalid boolean value "yes" for -on: parse error'),
        (["-whole=x"], 'invalid value "x" for flag -whole: parse error'),
        (["-whole=99999999999999999999"], 'invalid value "99999999999999999999" for flag -whole: parse error'),
        (["-time=5"], 'invalid value "5" for flag -time: parse error'),
        (["-h=false"], ""),
        (["-help"], ""),
    ],
)
def test_what_cannot_be_read_is_told_in_gos_words(argv, text):
    with pytest.raises(FlagError) as caught:
        parse_flags(KINDS, argv)
    assert str(caught.value) == text


def test_a_pair_is_split_at_its_first_equals_sign():
    assert Flags({"tag": ["a=b=c", "d="]}, []).pairs("tag") == {"a": "b=c", "d": ""}


@pytest.mark.parametrize("text", ["=b", "a", ""])
def test_other_pairs_are_refused(text):
    with pytest.raises(Failed, match=f"^Error: Invalid tag: '{text}'$"):
        Flags({"tag": [text]}, []).pairs("tag")
