"""A claim takes a second round trip only if that lets other workers claim meanwhile."""

from types import SimpleNamespace

import pytest

from awa.apps.worker.claiming.contention import Contention
from awa.core.engine.working.claim import Claimed, ClaimThrottle

LANE = 7
LIMIT = 2


def claim_of(jobs, claim_no=0, **notes):
    return Claimed([SimpleNamespace(lane_id=LANE, claim_no=claim_no)] * jobs, more=False, **notes)


@pytest.mark.parametrize(
    ("claimed", "is_contended"),
    [
        (claim_of(LIMIT, 11), False),
        (claim_of(LIMIT, 12), True),
        (claim_of(1, 12), False),
        (claim_of(1, 12, throttle=ClaimThrottle("max_running", None)), True),
        (claim_of(0, locked=True), True),
        (claim_of(0, throttle=ClaimThrottle("busy", 0.005)), True),
    ],
)
def test_contention_needs_remaining_jobs_and_another_worker(claimed, is_contended):
    contention = Contention()
    contention.note(claimed, LIMIT, {LANE: 10}, 0.0)
    assert contention.is_contended is is_contended


@pytest.mark.parametrize(("later_s", "is_contended"), [(0.5, True), (2.0, False)])
def test_other_workers_count_for_a_second(later_s, is_contended):
    contention = Contention()
    contention.note(claim_of(LIMIT, 12), LIMIT, {LANE: 10}, 0.0)
    contention.note(claim_of(LIMIT, 13), LIMIT, {LANE: 12}, later_s)
    assert contention.is_contended is is_contended
