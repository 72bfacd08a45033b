"""The Python API of docs/compatibility.md changes only on purpose."""

from __future__ import annotations

import inspect
import os
import re
from random import Random

import pytest

from gossipd import client
from gossipd.client import blocking
from gossipd.core.addresses import pack_ip
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.members.rejoin import AddressSource
from gossipd.core.swim.config import SwimConfig
from tests.support.paths import ROOT
from tests.support.public_api import MODULES, accepts_the_same_calls, describe, recorded

RELEASED = recorded()


@pytest.mark.parametrize(
    "new, compatible",
    [("a b= c=", True), ("a= b= *c=", True), ("a", False), ("a b", False), ("b= a", False), ("a b= *c", False)],
)
def test_the_comparison_of_parameters(new, compatible):
    assert accepts_the_same_calls(["a", "b="], new.split()) == compatible


def test_every_released_name_exists_and_accepts_the_same_calls():
    current = describe()
    broken = [
        name for name, old in RELEASED.items() if name not in current or not accepts_the_same_calls(old, current[name])
    ]
    assert broken == [], "add an upgrade step to the changelog, and run: python -m tests.support.public_api"


def test_every_public_name_and_parameter_is_recorded():
    missing = [name for name, parameters in describe().items() if RELEASED.get(name) != parameters]
    assert missing == [], "make these private, or run: python -m tests.support.public_api"


def test_the_page_lists_exactly_the_modules_that_are_checked():
    page = (ROOT / "docs/compatibility.md").read_text()
    assert set(re.findall(r"`(gossipd\.[a-z_.]+)`", page)) == set(MODULES)


def test_the_documentation_imports_only_public_modules():
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("docs/examples/*.py"), *ROOT.glob("man/*")]
    imported = {module for page in pages for module in re.findall(r"from (gossipd[\w.]*) import", page.read_text())}
    assert imported and imported <= set(MODULES)


def test_the_parts_that_a_node_hands_out_keep_their_names():
    node = Node(NodeConfig(SwimConfig("ann", pack_ip("127.0.0.1")), SerfConfig()), Random(1), os.urandom)
    node.start(0.0)
    for machine in (node.prober, node.gossiper, node.serf):
        machine.advance(now=0.0, out=[])
        assert machine.next_deadline() > 0.0
    node.rejoiner.offer(source=AddressSource("joined"), addresses=[], now=0.0, out=[])
    assert node.invitations.make(uses=1, ttl_s=60, now=0.0).id == 1
    assert callable(node.guard.report)
    decoder = node.stream_decoder(dialled=False)
    decoder.feed(b"")
    assert not decoder.advance() and decoder.message is None and callable(decoder.eof)
    (member,) = node.members()
    assert (member.name, member.address, member.status) == ("ann", ("127.0.0.1", 7946), "alive")
    assert all(
        hasattr(member, name) for name in ("addr", "port", "meta", "state", "incarnation", "since", "reason", "rtt_s")
    )


def test_the_result_of_every_call_can_be_imported_from_the_client():
    calls = [call for name, call in inspect.getmembers(client.Client, inspect.isfunction) if not name.startswith("_")]
    results = {word for call in calls for word in re.findall(r"\b[A-Z]\w+", call.__annotations__["return"])}
    assert "ForgottenMany" in results and results - set(blocking.__all__) == {"None"}
