"""A response counts as a list of running commands only if it is whole."""

from __future__ import annotations

import pytest

from gossipd.model.commands.command_list import LIST_PAYLOAD, RunningCommand, decode_list, encode_list

COMMAND = RunningCommand("0123456789abcdef", "ann", 1_800_000_000, "echo '\udcff'\ntrue")
ENCODED = b"""running commands:[["0123456789abcdef", "ann", 1800000000, "echo '\\udcff'\\ntrue"]]\n"""


def test_the_format_is_fixed_and_can_be_extended():
    assert encode_list([COMMAND]) == ENCODED
    assert decode_list(ENCODED) == decode_list(ENCODED.replace(b"]]", b", 1]]")) == [COMMAND]


@pytest.mark.parametrize("response", [b"", b"[]", LIST_PAYLOAD, ENCODED[1:], ENCODED[:-2], b"running commands:1"])
def test_another_output_is_no_list(response):
    assert decode_list(response) is None


@pytest.mark.parametrize("change", [{"started": 10**30}, {"started": -1}, {"run_id": "x"}, {"signer": None}])
def test_an_invalid_field_spoils_the_list(change):
    assert decode_list(encode_list([COMMAND, COMMAND._replace(**change)])) is None
