"""When the labels or keys of two nodes do not match, each logs one hint about the cause."""

from __future__ import annotations

import pytest

from gossipd.client.blocking import ClientError

pytestmark = pytest.mark.slow

KEY, OTHER_KEY = "AAAAAAAAAAAAAAAAAAAAAA==", "AQEBAQEBAQEBAQEBAQEBAQ=="

# Both hints about labels contain this text: that for a wrong label, and that for a connection that was just closed.
LABEL = "encryption.label differs"
UNKNOWN_KEY = "the peer's encryption key is missing or does not match this node's"
PLAIN = "the peer does not use encryption, but this node does"
NO_KEY = "the peer uses encryption, but this node has no key"


@pytest.mark.parametrize(
    ("ours", "theirs", "we_say", "they_say"),
    [
        ({"label": "x"}, {"label": "y"}, LABEL, LABEL),
        ({"label": "x"}, {}, LABEL, LABEL),
        ({"key": KEY}, {"key": OTHER_KEY}, UNKNOWN_KEY, UNKNOWN_KEY),
        ({"key": KEY}, {}, PLAIN, NO_KEY),
        ({}, {"key": OTHER_KEY}, NO_KEY, PLAIN),
    ],
    ids=["labels", "label and none", "keys", "key and none", "none and key"],
)
def test_both_logs_say_once_what_does_not_match(lab, ours, theirs, we_say, they_say):
    a, b = (lab.gossipd(name, settings={"encryption": section}) for name, section in (("a", ours), ("b", theirs)))
    lab.start(a, b)
    for _ in range(5):
        with pytest.raises(ClientError):
            a.join(b.gossip)
    # The node that is dialled sees one of the machine's addresses, not the bound one.
    for agent, source, hint in ((a, f" to={b.gossip} ", we_say), (b, " source=127.", they_say)):
        agent.wait_for_log(hint)
        lines = [line for line in agent.log_text().splitlines() if "hint=" in line]
        assert len(lines) == 1 and source in lines[0], agent.log_text()
