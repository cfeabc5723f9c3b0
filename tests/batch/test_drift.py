"""The changes of the jobs of a plan, and their description."""

import re

import pytest

from awa.batch.request.plan import Count
from awa.batch.submit.drift import Drift, PlanDrifted, drift_between


def drift(planned: Count, now: Count, tolerance: int = 0) -> Drift:
    difference = drift_between(planned, now, tolerance)
    assert difference is not None
    return difference


def count(noop: int = 0, **queues: int) -> Count:
    total = sum(queues.values())
    return Count(total, noop, queues, {"available": total})


def test_difference_within_the_tolerance_is_accepted() -> None:
    assert drift_between(count(a=100), count(a=110), 10) is None
    assert drift_between(count(a=100), count(a=90), 10) is None
    assert drift_between(count(a=100), count(a=111), 10) is not None
    assert drift_between(count(a=100), count(a=0), 10) is None


def test_finished_jobs_do_not_hide_new_jobs_of_another_queue() -> None:
    assert "11 more in queue b" in drift(count(a=100), count(a=89, b=11), 10).sentence()


def test_difference_is_reported_by_queue_and_state() -> None:
    planned = Count(47_000, 0, {"email": 46_000, "sms": 1_000}, {"available": 47_000})
    now = Count(
        47_310, 0, {"email": 46_350, "sms": 960}, {"available": 47_000, "waiting_external": 310}
    )
    difference = drift(planned, now)
    assert re.findall(r"[\d,]*\d", difference.sentence()) == [
        "47,000",
        "47,310",
        "350",
        "40",
        "310",
    ]
    assert difference.details() == {
        "planned": 47_000,
        "now": 47_310,
        "difference": 310,
        "tolerance": 0,
        "planned_noop": 0,
        "now_noop": 0,
        "queues": [
            {"queue": "email", "planned": 46_000, "now": 46_350, "difference": 350},
            {"queue": "sms", "planned": 1_000, "now": 960, "difference": -40},
        ],
        "states": [{"state": "waiting_external", "planned": 0, "now": 310, "difference": 310}],
    }


def test_queues_missing_from_the_plan_are_summed_up() -> None:
    planned = Count(100, 0, {"a": 60}, {"available": 100})
    difference = drift(planned, count(a=50, b=20, c=50))
    assert [(share.value, share.planned, share.now) for share in difference.queues] == [
        ("a", 60, 50),
        (None, 40, 70),
    ]
    assert re.findall(r"\d+", difference.sentence()) == ["100", "120", "10", "30", "20"]


def test_new_and_empty_queues_are_named() -> None:
    difference = drift(count(a=5), count(b=1))
    assert [(share.value, share.by) for share in difference.queues] == [("a", -5), ("b", 1)]
    assert [(share.value, share.by) for share in difference.states] == [("available", -4)]


def test_only_the_largest_differences_are_reported() -> None:
    now = count(**{f"q{number:02}": number for number in range(1, 31)})
    difference = drift(count(), now)
    assert len(difference.queues) == 10
    assert re.findall(r"q\d+", difference.sentence()) == ["q30", "q29", "q28"]


@pytest.mark.parametrize(
    ("planned_noop", "now_noop", "numbers"),
    [(0, 60, ["100", "40", "60"]), (60, 0, ["40", "100", "60"])],
)
def test_different_number_of_changes_is_a_difference(
    planned_noop: int, now_noop: int, numbers: list[str]
) -> None:
    difference = drift(count(planned_noop, a=100), count(now_noop, a=100), 10)
    assert not difference.is_of_population
    assert re.findall(r"\d+", difference.sentence()) == numbers


def test_error_contains_all_differences() -> None:
    error = PlanDrifted.of(drift(count(a=10), count(a=50), 1))
    assert (error.code, error.details) == ("plan_drifted", error.drift.details())
    assert error.drift.sentence() in error.message
