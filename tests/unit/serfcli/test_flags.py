"""Go's flag syntax, as observed in the real `serf`."""

from __future__ import annotations

import pytest

from gossipd.serfcli.flags import BOOLEAN, DURATION, INTEGER, LIST, TEXT, FlagError, Flags, parse_flags
from gossipd.serfcli.output import CommandFailed

KINDS = {"text": TEXT, "on": BOOLEAN, "list": LIST, "more": f"{LIST}:list", "whole": INTEGER, "time": DURATION}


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
        (["-whole=+7"], {"whole": 7}, []),
        (["-whole=9223372036854775807"], {"whole": (1 << 63) - 1}, []),
        (["-time=0"], {"time": 0.0}, []),
        (["-time=1m30s"], {"time": 90.0}, []),
    ],
)
def test_flags_are_read_as_go_reads_them(argv, given, words):
    flags = parse_flags(KINDS, argv)
    assert (flags.given, flags.positional) == (given, words)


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
        (["-whole=+-5"], 'invalid value "+-5" for flag -whole: parse error'),
        (["-whole=٣"], 'invalid value "٣" for flag -whole: parse error'),
        (["-whole=99999999999999999999"], 'invalid value "99999999999999999999" for flag -whole: parse error'),
        (["-time=5"], 'invalid value "5" for flag -time: parse error'),
        (["-h=false"], ""),
        (["-help"], ""),
    ],
)
def test_invalid_flags_get_gos_error_texts(argv, text):
    with pytest.raises(FlagError) as caught:
        parse_flags(KINDS, argv)
    assert str(caught.value) == text


def test_a_pair_is_split_at_its_first_equals_sign():
    assert Flags({"tag": ["a=b=c", "d="]}, []).get_tags("tag") == {"a": "b=c", "d": ""}


@pytest.mark.parametrize("text", ["=b", "a", ""])
def test_other_pairs_are_refused(text):
    with pytest.raises(CommandFailed, match=f"^Error: Invalid tag: '{text}'$"):
        Flags({"tag": [text]}, []).get_tags("tag")


def test_a_boolean_has_gos_six_spellings_of_each_value():
    words = "1 t T true TRUE True 0 f F false FALSE False".split()
    assert [parse_flags(KINDS, [f"-on={word}"]).given["on"] for word in words] == [True] * 6 + [False] * 6
