"""The record of the trials on one path."""

from __future__ import annotations

from gossipd.core.diagnosis.paths.path import Path, Trial, Trials
from tests.unit.core.diagnosis.rig import ELSEWHERE, REFUSED


def trials_of(*trials):
    record = Trials()
    for trial in trials:
        record.add(trial)
    return record


def test_only_the_trials_after_the_last_pass_are_unanswered_and_only_old_or_broken_ones_have_failed():
    old, broken, waiting = Trial(3), Trial(4, 4.5, REFUSED), Trial(5)
    trials = trials_of(Trial(1), Trial(2, 2.5), old, broken, waiting)
    assert (trials.unanswered(), trials.failures(3), trials.failures(2.9)) == (
        [old, broken, waiting],
        [old, broken],
        [broken],
    )
    assert (trials.last_pass().rtt_s, trials.passed_since(2), trials.passed_since(2.1)) == (0.5, True, False)


def test_all_trials_since_a_time_have_passed_only_if_none_is_missing():
    trials = trials_of(Trial(1), Trial(2, 3))
    assert (trials.all_passed_since(1), trials.all_passed_since(1.1)) == (False, True)
    assert not trials_of(Trial(1, 2), Trial(2), Trial(3, 4)).all_passed_since(2)


def test_an_unasked_response_passes_the_waiting_trials_but_is_not_a_trial_that_was_sent():
    trials = trials_of(Trial(2), Trial(1))
    trials.pass_all(5)
    assert [trial.ended for trial in trials.all] == [5, 5, 5] and trials.passed_since(5) and trials.last_sent == 2


def test_a_path_keeps_a_limited_number_of_trials():
    path = Path("ann", ELSEWHERE, 0.0)
    assert (path.pings.all.maxlen, path.padded.all.maxlen, path.round_trips.maxlen) == (600, 12, 12)


def test_the_last_pass_is_the_latest_of_several():
    latest = Trial(2, 3)
    assert trials_of(Trial(1, 2), latest, Trial(3)).last_pass() is latest
