"""The lists of jobs that do not fit into tags."""

from __future__ import annotations

from types import SimpleNamespace

from gossipd.core.jobs.lists import LIST_BYTES_MAX, LISTS_MAX, JobLists
from gossipd.core.jobs.table import JOBS_MAX
from gossipd.core.serf.tags import encode_map
from gossipd.model.services.job_lists import list_id, list_text
from gossipd.model.services.tags import JOB_MARK


def listing(*names):
    text = list_text({"once:mail": "yes", **{f"once:{name}": JOB_MARK for name in names}})
    return text, SimpleNamespace(meta=encode_map({"once:": list_id(text)}))


def test_a_list_is_unknown_until_its_row_arrives_and_is_sent_only_while_a_member_has_it():
    (text, member), own, other = listing("a", "b"), JobLists(), JobLists()
    own.add(text)
    own.add(listing("c")[0])
    assert other.includes(member, "a") is None and other.includes(SimpleNamespace(meta=b""), "a") is False
    (row,) = own.rows([member, member])
    other.merge_rows([b'["a",[1]]', row])
    assert [other.includes(member, name) for name in ("a", "b", "c", "mail")] == [True, True, False, False]


def test_the_list_that_has_not_been_received_for_longest_makes_room():
    lists, members = JobLists(), [listing(f"job-{number}") for number in range(LISTS_MAX + 1)]
    for text, _ in [*members[:-1], members[0], members[-1]]:
        lists.add(text)
    assert [lists.includes(member, "x") for _, member in members[:3]] == [False, None, False]


def test_a_row_has_room_for_all_jobs_and_is_cut_beyond_its_limit():
    assert len(listing(*map(str, range(JOBS_MAX)))[0]) < LIST_BYTES_MAX / 2
    lists = JobLists()
    lists.merge_rows([b"list " + b"x" * LIST_BYTES_MAX])
    (row,) = lists.rows([SimpleNamespace(meta=encode_map({"once:": list_id("x" * (LIST_BYTES_MAX - 5))}))])
    assert len(row) == LIST_BYTES_MAX
