"""What becomes of the job of a task whose hooks misbehave, or that retries quietly."""

import pytest
from celery import VERSION

import awa
from tests.contrib.celery import hooked
from tests.contrib.celery.conftest import WAIT_S, Shop
from tests.contrib.celery.shop import app, total
from tests.fixtures.waiting import until

pytestmark = pytest.mark.storage

ENDED = ("completed", "failed", "cancelled")


@pytest.fixture(scope="module")
def shared(databases):
    with databases.migrated() as url:
        shop = Shop(url)
        with shop.worker(module="hooked"):
            yield shop


def ending(working, result):
    """Return the state, attempt and last error of a task's job, and how often it has started."""
    until(lambda: working.job(result) in ENDED)
    job = working.job(result, "state, attempt, errors -> -1 ->> 'kind'")
    return (*job, working.notes(result.id).count("charged"))


@pytest.mark.parametrize(
    ("ends", "hook", "does", "expected"),
    [
        ("fail", "on_failure", "raise", ("failed", 1, "ValueError", 1)),
        ("fail", "on_failure", "cancel", ("failed", 1, "WorkerLostError", 1)),
        ("succeed", "on_success", "raise", ("completed", 1, None, 1)),
        ("succeed", "on_success", "die", ("completed", 1, None, 1)),
        ("retry", "on_retry", "raise", ("completed", 2, "Retry", 2)),
        ("retry", "on_retry", "die", ("completed", 2, "WorkerLostError", 2)),
    ],
)
def test_a_hook_does_not_change_how_often_a_task_starts(working, ends, hook, does, expected):
    assert ending(working, hooked.charge.delay(ends=ends, hook=hook, does=does)) == expected


def test_a_task_at_its_time_limit_is_not_repeated_if_on_failure_raises(working):
    case = {"ends": "hang", "hook": "on_failure", "does": "raise"}
    result = hooked.charge.apply_async(kwargs=case, time_limit=0.1)
    assert ending(working, result)[:3] == ("failed", 1, "TimeLimitExceeded")


@pytest.mark.long
def test_task_postrun_can_read_the_failure_at_a_hard_time_limit(working):
    result = hooked.hang_until_postrun.apply_async(time_limit=2)
    assert ending(working, result)[:3] == ("failed", 1, "TimeLimitExceeded")
    assert working.notes(result.id) == ["reads FAILURE"]


@pytest.mark.skipif(VERSION < (5, 7), reason="needs a Celery that passes on the Reject of a hook")
def test_a_task_that_runs_again_after_its_hooks_publishes_its_next_task_once(working):
    last = (hooked.charge_late.s(hook="on_success", does="requeue") | total.s("once")).delay()
    assert ending(working, last.parent) == ("completed", 2, "Reject", 2)
    assert ending(working, last)[0] == "completed"  # `job` fails if there are two


def test_a_failure_counts_during_its_hook_but_not_after_a_retry_of_its_job(working):
    result = hooked.charge.delay(ends="fail", hook="on_failure", does="hang")
    until(lambda: "on_failure" in working.notes(result.id))
    assert (working.job(result), app.AsyncResult(result.id).state) == ("running", "FAILURE")
    result.revoke(terminate=True)
    failing = hooked.charge.delay(ends="fail")
    assert ending(working, failing)[0] == "failed"
    with awa.Client(working.url) as client:
        client.edit_job_args(working.job(failing, "id"), set={"ends": "succeed"})
        client.retry(working.job(failing, "id"))
    assert failing.get(timeout=WAIT_S) == [1]


def test_a_breaker_counts_quiet_retries(working):
    states = {"plain": "SUCCESS", "caught": "SUCCESS", "ignored": "PENDING", "returned": "FAILURE"}
    spec, selection = {"min_attempts": len(states)}, {"kinds": ["retry_quietly"]}
    with awa.Client(working.url) as client:
        client.create_rule("breaker", spec, selection)
    for way, state in states.items():
        result = hooked.retry_quietly.delay(way)
        errors = until(lambda result=result: working.job(result, "errors"))
        assert (errors[-1]["kind"], result.state) == ("ConnectionError", state)
    until(lambda: working.rows("SELECT FROM awa.rule_values WHERE state = 'open'"))
