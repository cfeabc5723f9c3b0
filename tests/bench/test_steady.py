"""A late job of another queue doesn't discard the rounds of ordinary traffic."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from bench.peers import AWA, PROCRASTINATE
from bench.rows import steady

LATE = steady.LateJobs("579 of 580 jobs have run")


def measure(monkeypatch, system, *outcomes):
    said = []
    monkeypatch.setattr(steady, "traffic", Mock(side_effect=outcomes))
    return steady.whole_traffic(SimpleNamespace(say=said.append), steady.Case(system, 1)), said


def test_other_queue_is_measured_again_and_the_output_says_so(monkeypatch):
    seen, said = measure(monkeypatch, PROCRASTINATE, LATE, {"cpu": 1})
    assert (seen, said) == ({"cpu": 1}, ["579 of 580 jobs have run, so it is measured again"])


@pytest.mark.parametrize(("system", "times"), [(AWA, 1), (PROCRASTINATE, 2)])
def test_late_job_fails_the_row_for_awa_or_the_second_time(monkeypatch, system, times):
    with pytest.raises(steady.LateJobs):
        measure(monkeypatch, system, *[LATE] * times, {"cpu": 1})
