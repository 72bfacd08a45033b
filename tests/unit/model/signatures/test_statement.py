"""The format of signed statements, which members of every version must be able to read."""

from __future__ import annotations

import json

import pytest

from gossipd.model.commands.handlers import script_input
from gossipd.model.signatures.statement import (
    InvalidStatement,
    Statement,
    encode_statement,
    input_digest,
    join_signature,
    parse_statement,
    quoted,
    split_signature,
)

STATEMENT = Statement(
    query="exec",
    input_sha256=input_digest(b""),
    cluster="shop",
    nodes=["web1", "w\u00e4b\udcff\n"],
    tags={"role": "^(?:web)$"},
    signed=1000,
    expires=1300,
    nonce="00ff",
)
LINE = (
    b'{"query": "exec", "input_sha256": "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855", '
    b'"cluster": "shop", "tags": {"role": "^(?:web)$"}, "nodes": ["web1", "w\\u00e4b\\udcff\\n"], "signed": 1000, '
    b'"expires": 1300, "nonce": "00ff"}'
)


def changed(**changes):
    return json.dumps(json.loads(LINE) | changes).encode()


def test_the_signed_bytes_are_one_line_of_ascii_with_the_keys_in_a_fixed_order():
    assert encode_statement(STATEMENT) == LINE and parse_statement(LINE) == STATEMENT


def test_a_signature_is_the_line_followed_by_the_output_of_ssh_keygen():
    assert join_signature(LINE, b"a\nb\n") == LINE + b"\na\nb\n"
    assert split_signature(LINE + b"\na\nb\n") == (LINE, b"a\nb\n")


@pytest.mark.parametrize(("payload", "stdin"), [(b"", b""), (b"v2", b"v2\n"), (b"v2\n", b"v2\n")])
def test_the_input_of_a_script_ends_in_a_newline_unless_it_is_empty(payload, stdin):
    assert script_input(payload) == stdin


@pytest.mark.parametrize(("signed", "expires"), [(0, 0), (0, 3600), (1 << 40, 1 << 40)])
def test_the_limits_of_the_times_are_valid(signed, expires):
    assert parse_statement(changed(signed=signed, expires=expires)).expires == expires


@pytest.mark.parametrize(
    "line",
    [
        pytest.param(b"\xff", id="not UTF-8"),
        pytest.param(b"[]", id="not an object"),
        pytest.param(b"[" * 200_000, id="too deep"),
        pytest.param(LINE[:-1] + b', "nonce": "00ff"}', id="repeated key"),
        pytest.param(changed(user="root"), id="unknown key"),
        *(pytest.param(changed(**{key: None}), id=f"no {key}") for key in Statement._fields),
        pytest.param(changed(signed=True), id="boolean time"),
        pytest.param(changed(nodes=[1]), id="numeric node"),
        pytest.param(changed(tags={"role": 1}), id="numeric filter"),
        pytest.param(changed(signed=-1), id="negative time"),
        pytest.param(changed(signed=1301), id="expires before it is signed"),
        pytest.param(changed(signed=1 << 40, expires=(1 << 40) + 1), id="too late"),
        pytest.param(changed(signed=0, expires=3601), id="valid for too long"),
    ],
)
def test_an_invalid_statement_is_rejected(line):
    with pytest.raises(InvalidStatement):
        parse_statement(line)


def test_an_error_quotes_only_the_beginning_of_a_value():
    assert quoted("x" * 81) == repr("x" * 80)
