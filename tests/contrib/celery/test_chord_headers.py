"""The last part of a chord passes its tenant to the body and the errbacks."""

import pytest
from celery import chord, group
from celery.exceptions import ChordError

import awa
from tests.contrib.celery import tenants
from tests.contrib.celery.conftest import WAIT_S, Shop
from tests.contrib.celery.shop import app
from tests.contrib.celery.tenants import visit, visit_with_hooks
from tests.fixtures.waiting import until

pytestmark = pytest.mark.storage

ACME = ["acme", None]


@pytest.fixture(scope="module")
def shared(databases):
    with databases.migrated() as url:
        shop = Shop(url)
        with shop.worker(module="tenants", SHOP_TENANTS="1"):
            yield shop


def part(task=visit, tenant="acme", **kwargs):
    return task.s(**kwargs).set(headers={"tenant": tenant, "private": 1})


def failed_chord(working, tenant="acme"):
    """Return the results of a failed part and of its chord's body."""
    failing = part(visit_with_hooks, tenant, fails=True)
    failed = failing.freeze()
    body = visit.si().on_error(tenants.called_errback.s(failed.id))
    result = chord([failing])(body.on_error(tenants.published_errback.s()))
    until(lambda: working.job(failed) == "failed" and len(working.notes(result.id)) >= 2)
    return failed, result


@pytest.mark.parametrize("task", [visit, visit_with_hooks], ids=["publish hook", "run hook"])
def test_body_and_later_tasks_get_only_the_headers_that_hooks_pass_on(working, task):
    last = (group(part(task), part(task)) | visit.si() | visit.s()).delay()
    assert last.get(timeout=WAIT_S) == [ACME, *ACME]
    assert working.job(last, "metadata #>> '{celery,tenant}'") == "acme"


def test_body_gets_the_results_of_nested_groups(working):
    result = chord([part() | group(visit.si(), visit.si())])(visit.s())
    assert result.get(timeout=WAIT_S)[1:] == ACME


def test_concurrent_chords_publish_each_body_once_for_its_own_tenant(working):
    results = [chord([part(tenant=n), part(tenant=n)])(visit.s()) for n in range(15)]
    for n, result in enumerate(results):
        assert result.get(timeout=WAIT_S) == [[[n, 1], [n, 1]], n, None]
        assert working.job(result, "kind") == "visit"  # `job` fails if there are two


def test_errbacks_run_once_for_the_tenant_and_a_retry_continues_the_chord(working):
    failed, result = failed_chord(working)
    job_id = working.job(failed, "id")
    with awa.Client(working.url) as client:
        client.retry(job_id)
        until(lambda: working.job(failed) == "failed")
        assert isinstance(app.AsyncResult(result.id).result, ChordError)
        client.edit_job_args(job_id, set={"fails": False})
        client.retry(job_id)
    assert app.AsyncResult(result.id).get(timeout=WAIT_S) == ACME
    assert working.notes(result.id) == ["called acme FAILURE", "published acme"]


@pytest.mark.parametrize(("tenant", "fails"), [("acme", True), ("unknown", False), (None, True)])
def test_errback_has_neither_the_session_nor_the_limits_of_the_last_part(working, tenant, fails):
    last = visit_with_hooks.s(fails=fails).set(headers=tenant and {"tenant": tenant})
    if fails:
        last.set(soft_time_limit=500, time_limit=600)
    ended = last.freeze()
    result = chord([last])(tenants.slow_body.si().on_error(tenants.inspecting_errback.s()))
    assert isinstance(result.get(timeout=WAIT_S, propagate=False), ChordError)
    assert working.notes(result.id) == [str(tenant)]
    until(lambda: working.job(ended) != "running")
    assert working.notes(f"ended {ended.id}") == ["visit_with_hooks"]


@pytest.mark.parametrize("limit", ["soft_time_limit", "time_limit"])
@pytest.mark.parametrize("task", [visit, visit_with_hooks], ids=["publish hook", "run hook"])
def test_part_succeeds_if_its_limit_passes_while_it_publishes_the_body(working, task, limit):
    last = part(task).set(**{limit: 600})
    ended = last.freeze()
    result = chord([last])(tenants.slow_body.si())
    assert result.get(timeout=WAIT_S) == "acme"
    until(lambda: working.job(ended) != "running")
    assert (ended.state, *working.job(ended, "state, errors")) == ("SUCCESS", "completed", [])
    assert working.job(result, "kind") == "slow_body"
    if task is visit_with_hooks:
        assert working.notes(f"succeeded {ended.id}") == [task.name]


def test_chord_fails_although_its_errback_kills_its_process_once(working):
    _, result = failed_chord(working, "deadly")
    assert isinstance(app.AsyncResult(result.id).result, ChordError)


def test_tenant_survives_a_database_error_at_the_last_part(working):
    result = chord([part(visit_with_hooks, "offline")])(visit.si())
    assert result.get(timeout=WAIT_S)[0] == "offline"
    assert "published offline" in working.notes(failed_chord(working, "offline")[1].id)


def test_erasing_a_part_removes_its_error_from_the_result_of_the_body(working):
    failed, result = failed_chord(working)
    assert "closed" in str(app.AsyncResult(result.id).result)
    working.rows("SELECT awa.celery_erase(ARRAY[%s::bigint])", working.job(failed, "id"))
    assert app.AsyncResult(result.id).state == "PENDING"
