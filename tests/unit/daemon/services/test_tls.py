"""HTTPS checks against a TLS server in memory."""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from datetime import datetime
from time import time

import pytest
import trio
import trio.testing

from gossipd.config.services import Service
from gossipd.daemon.checks.certificates import Validity
from gossipd.daemon.services.checks import CannotCheck, CheckResult, check_port
from gossipd.daemon.services.tls import CA_FILE_BYTES_MAX, CONTEXTS_MAX, tls_context
from gossipd.daemon.settings.warnings import check_warnings
from tests.support.certificates import Authority
from tests.support.virtual import in_real_time
from tests.unit.daemon.services.test_checks import OK, Server

AUTHORITY = Authority()
REQUEST = "GET https://shop.test/up at 10.0.0.2:443"


def shop(verify, timeout_s=30.0):
    return Service("web", 443, http="https://shop.test/up?secret", tls_verify=verify, explicit_timeout_s=timeout_s)


@pytest.fixture
def ca(tmp_path):
    (tmp_path / "ca.pem").write_text(AUTHORITY.pem)
    return tmp_path / "ca.pem"


@pytest.fixture
def check(tmp_path):
    async def check(verify, host="shop.test", days=1, pem=""):
        (tmp_path / "server.pem").write_text(pem or AUTHORITY.issue(host, days))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(tmp_path / "server.pem")
        names = []
        context.sni_callback = lambda connection, name, context: names.append(name)
        near, far = trio.testing.memory_stream_pair()

        async def connect(to):
            return near

        async def serve():
            with suppress(trio.BrokenResourceError):
                async with trio.SSLStream(far, context, server_side=True, https_compatible=True) as stream:
                    if b"\r\nHost: shop.test\r\n" in await stream.receive_some():
                        await stream.send_all(OK)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            result = await check_port(shop(verify), "10.0.0.2", connect)
        assert names == ["shop.test"]
        return result

    return check


@pytest.mark.parametrize(("flaw", "cause"), [({"host": "other.test"}, "Hostname mismatch"), ({"days": -1}, "expired")])
@in_real_time
async def test_a_flawed_certificate_passes_only_without_verification(check, ca, flaw, cause):
    result = await check(str(ca), **flaw)
    assert result.reason == "tls" and cause in result.detail
    assert await check(False, **flaw) == CheckResult("", REQUEST)


@pytest.mark.parametrize("is_system_file", [False, True])
@in_real_time
async def test_the_authorities_on_the_disk_are_trusted_and_read_only_after_a_change(
    check, ca, monkeypatch, is_system_file
):
    monkeypatch.setenv("SSL_CERT_FILE", str(ca) if is_system_file else os.devnull)
    verify = is_system_file or str(ca)
    assert await check(verify) == CheckResult("", REQUEST)
    assert tls_context(verify) is tls_context(verify)
    ca.write_text(Authority().pem + Authority().pem)
    assert (await check(verify)).reason == "tls"


def test_the_contexts_of_earlier_files_do_not_accumulate(ca):
    first = tls_context(str(ca))
    for number in range(CONTEXTS_MAX):
        ca.with_name(str(number)).symlink_to(ca)
        tls_context(str(ca.with_name(str(number))))
    assert tls_context(str(ca)) is not first


@pytest.mark.parametrize(
    ("create", "cause"),
    [
        (lambda path: None, "No such file"),
        (os.mkfifo, "not a regular file"),
        (lambda path: path.write_bytes(bytes(CA_FILE_BYTES_MAX + 1)), "at most 4 MiB"),
        (lambda path: path.write_text(""), "PEM format"),
    ],
)
@in_real_time
async def test_an_unusable_ca_file_gets_a_warning_and_is_not_blamed_on_the_service(tmp_path, create, cause):
    create(tmp_path / "ca")
    service = shop(str(tmp_path / "ca"))
    [warning] = check_warnings([service])
    assert cause in warning
    with pytest.raises(CannotCheck, match=cause):
        await check_port(service, "10.0.0.2", Server().connect)


@in_real_time
async def test_a_server_without_tls_fails():
    result = await check_port(shop(False), "10.0.0.2", Server(OK).connect)
    assert result == CheckResult("tls", f"{REQUEST}: the response is not TLS")
    assert (await check_port(shop(False), "10.0.0.2", Server().connect)).reason == "tls"
    assert (await check_port(shop(False, 0.01), "10.0.0.2", Server(then="hang").connect)).reason == "timeout"


def days_left(result):
    return [(one.authority, round((one.end - time()) / 86400)) for one in result.chain]


@in_real_time
async def test_a_check_reports_the_chain_only_if_it_is_verified(check, ca):
    intermediate = Authority("Zwischenstelle Süd", days=20, parent=AUTHORITY)
    result = await check(str(ca), pem=intermediate.issue("shop.test", 300) + intermediate.pem)
    assert (result.reason, days_left(result)) == ("", [("", 300), ("Zwischenstelle Süd", 20), ("Test CA", 1)])
    assert result.chain[0].end - result.chain[0].start == 310 * 86400
    assert (await check(False)).chain == ()


@in_real_time
async def test_an_expired_certificate_that_verification_does_not_use_is_ignored(check, ca):
    cross_signed = Authority(days=-1, parent=Authority("Old CA"), key=AUTHORITY.key)
    result = await check(str(ca), pem=AUTHORITY.issue("shop.test", 5) + cross_signed.pem)
    assert (result.reason, days_left(result)) == ("", [("", 5), ("Test CA", 1)])


@in_real_time
async def test_a_rejected_chain_has_an_error_and_no_dates(check, ca):
    assert (await check(str(ca), days=-1)).chain == (Validity(0, 0, rejection="certificate has expired"),)


@pytest.mark.parametrize(
    ("edits", "expected"),
    [
        ({}, Validity(946684800, 2556144000, "Odd")),
        ({b"000101000000Z": b"500101000000Z"}, Validity(0, 2556144000, "Odd")),
        ({b"20510101000000Z": b"99991231235959Z"}, Validity(946684800, 253402300799, "Odd")),
        ({b"\x30\x20\x17\x0d00": b"\x30\x22\x18\x0f0001"}, Validity(0, 2556144000, "Odd")),  # Go's unset time
        ({b"\x30\x20\x17\x0d00": b"\x30\x22\x18\x0f0000"}, Validity(0, 2556144000, "Odd")),
        ({b"\x0c\x03Odd": b"\x14\x03\xd6dd"}, Validity(946684800, 2556144000, "Ödd")),  # Latin-1
        ({b"\x55\x04\x03\x0c\x03Odd": b"\x55\x04\x0a\x0c\x03Odd"}, Validity(946684800, 2556144000, "at depth 1")),
        ({b"odd.test": b"\xffdd.test"}, Validity(946684800, 2556144000, "at depth 1")),
    ],
)
@in_real_time
async def test_the_dates_of_an_odd_certificate_are_read(check, ca, edits, expected):
    odd = Authority("Odd", lifetime=(datetime(2000, 1, 1), datetime(2051, 1, 1)), host="odd.test", edits=edits)
    ca.write_text(odd.pem)
    result = await check(str(ca), pem=odd.issue("shop.test"))
    assert (result.reason, result.chain[1:]) == ("", (expected,))
