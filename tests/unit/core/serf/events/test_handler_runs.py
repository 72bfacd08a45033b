"""What the snapshot keeps of the runs for user events, and the limits on runs and marks."""

from gossipd.core.events import UserEvent
from gossipd.core.serf.events.handler_runs import MARKS_MAX, saved_bytes_max
from gossipd.core.serf.messages import UserEventMessage, encode_user_event
from gossipd.core.serf.snapshot.file_format import RUNS_BYTES_MAX
from tests.support.serf import SerfBench, replay

HANDLER = "0123456789abcdef"


def test_the_oldest_runs_are_saved_and_only_waiting_ones_have_their_payload():
    serf = SerfBench().serf
    runs = [serf.handler_runs.add(UserEvent("a\nb", bytes(500), ltime, False), HANDLER) for ltime in range(600)]
    serf.handler_runs.set_started(runs[0], True)
    text = serf.snapshot.serializer()()
    saved = [(run.event, has_started) for run, has_started in replay(text).events.runs.items()]
    assert saved[:2] == [(UserEvent("a\nb", None, 0, False), True), (runs[1].event, False)]
    assert abs(len(text) - RUNS_BYTES_MAX) < 1200 and serf.snapshot.events.has_payloads()


def test_a_run_takes_no_more_of_the_snapshot_than_is_assumed():
    serf, event = SerfBench().serf, UserEvent("\N{GRINNING FACE}" * 100, bytes(9000), 1 << 60, True)
    serf.handler_runs.add(event, HANDLER)
    assert 0 <= saved_bytes_max(event) - max(map(len, serf.snapshot.serializer()().splitlines())) < 100


def test_an_event_that_is_held_for_coalescing_is_not_saved_as_delivered():
    bench = SerfBench(user_period_s=3.0, user_quiescent_s=1.0)
    for ltime in 1, 2:
        bench.receive_message(encode_user_event(UserEventMessage(ltime, "deploy", None, True)))
    assert len(replay(bench.serf.snapshot.serializer()()).events.seen) == 1
    bench.run_until(bench.now + 2)
    assert len(replay(bench.serf.snapshot.serializer()()).events.seen) == 2


def test_marks_are_bounded_and_those_of_unknown_nodes_are_dropped():
    bench = SerfBench()
    runs = bench.serf.handler_runs
    bench.member_joins("a")
    assert not any(runs.merge_mark(str(number), 1) for number in range(MARKS_MAX))
    assert not runs.merge_mark("a", 2) and not runs.marks()
    assert [runs.merge_mark("a", mark) for mark in (2, 2, 1, 3)] == [True, False, False, True]
