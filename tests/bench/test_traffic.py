"""The benchmark of ordinary traffic survives another queue's late job, and counts Awa's claims."""

import re
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from awa.core.db import catalog
from bench.peers import AWA, PROCRASTINATE
from bench.rows import traffic
from bench.statements import statement

LATE = traffic.LateJobs("579 of 580 jobs have run")


def measure(monkeypatch, system, *outcomes):
    output = []
    monkeypatch.setattr(traffic, "run_case", Mock(side_effect=outcomes))
    return traffic.run_case_with_retry(
        SimpleNamespace(log=output.append), traffic.Case(system, 1)
    ), output


def test_other_queue_is_measured_again_and_the_output_says_so(monkeypatch):
    seen, output = measure(monkeypatch, PROCRASTINATE, LATE, {"cpu": 1})
    assert (seen, output) == ({"cpu": 1}, ["579 of 580 jobs have run, so it is measured again"])


@pytest.mark.parametrize(("system", "times"), [(AWA, 1), (PROCRASTINATE, 2)])
def test_late_job_fails_the_row_for_awa_or_the_second_time(monkeypatch, system, times):
    with pytest.raises(traffic.LateJobs):
        measure(monkeypatch, system, *[LATE] * times, {"cpu": 1})


def test_count_of_claims_recognises_the_statement_of_a_worker():
    (pattern,) = re.findall(r"query ~ '(.+)'", statement("claims"))
    assert re.search(pattern, catalog.text("engine/claim"))
