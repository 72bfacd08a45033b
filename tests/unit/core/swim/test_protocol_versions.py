"""Records that are kept never contradict each other: Serf refuses a push/pull that holds two which do."""

from __future__ import annotations

from itertools import product

from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.protocol_versions import usable_versions
from tests.unit.core.swim.test_vectors import MACHINE

NUMBERS = (0, 1, 2, 4, 5, 6)


def accepted_by_serf(records: list[tuple[bytes, bool]]) -> bool:
    """verifyProtocol for the versions of records, and whether each is alive."""
    alive = [vsn for vsn, is_alive in records if is_alive and len(vsn) >= 5]
    for at in (0, 3):
        low, high = max(vsn[at] for vsn in alive), min(vsn[at + 1] for vsn in alive)
        if not all(low <= (vsn[at + 2] if len(vsn) == 6 else 0) <= high for vsn, _ in records):
            return False
    return True


def test_the_model_of_the_version_check_matches_memberlists_vectors() -> None:
    steps = [step for vector in MACHINE if vector["name"] == "verify" for step in vector["steps"]]
    before_p = [step for step in steps if step["op"] == "verify" and len(step["expect"]["nodes"]) == 1]
    assert len(before_p) > 10
    for step in before_p:
        received = [(bytes.fromhex(node["vsn"]), node["state"] == "alive") for node in step["nodes"]]
        assert accepted_by_serf([(VERSIONS, True), *received]) == (step["expect"]["result"] == "accept"), step


def test_all_records_that_may_be_kept_go_together() -> None:
    usable = [bytes(vsn) for vsn in product(NUMBERS, repeat=6) if usable_versions(bytes(vsn))]
    assert len(usable) > 10 and VERSIONS in usable
    assert accepted_by_serf([(vsn, True) for vsn in usable])


def test_agents_that_were_told_to_speak_an_older_protocol_of_serf_are_welcome() -> None:
    assert all(usable_versions(VERSIONS[:5] + bytes([protocol])) for protocol in (2, 3, 4, 5))
