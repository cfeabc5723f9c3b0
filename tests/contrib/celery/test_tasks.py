"""Celery's behaviour with a real worker, which these tests share."""

import math
import os
import signal
import subprocess
from datetime import UTC, date, datetime
from decimal import Decimal
from types import SimpleNamespace
from uuid import uuid4

import psutil
import pytest
from celery import VERSION, chord, group
from celery.exceptions import ChordError, TaskRevokedError, TimeLimitExceeded, WorkerLostError
from kombu.exceptions import ContentDisallowed

import awa
from awa.contrib.celery.handlers import Handlers
from awa.core.job import KEEP_KEY
from tests.contrib.celery import shop
from tests.contrib.celery.conftest import WAIT_S
from tests.contrib.celery.shop import add, app, divide, errback, total
from tests.fixtures.waiting import until

pytestmark = pytest.mark.storage


def get(result):
    return app.AsyncResult(result.id).get(timeout=WAIT_S)


def operate(working, kind, job_id):
    with awa.Client(working.url) as client:
        operation = client.submit_batch_operation(kind, {}, {"ids": [job_id]})
    done = "SELECT FROM awa.batch_operations WHERE id = %s AND state = 'completed'"
    until(lambda: working.rows(done, operation["id"]))


def test_a_task_runs_in_a_process_with_its_request(working):
    task_id, headers, pid = get(shop.about.apply_async(task_id="mine", headers={"tenant": 7}))
    assert (task_id, headers) == ("mine", {"tenant": 7})
    assert pid != os.getpid()
    assert {"worker_init", "worker_ready", "worker_process_init"} <= set(working.notes("signal"))


@pytest.mark.parametrize(
    "value", [datetime(2026, 1, 1, tzinfo=UTC), Decimal("1.10"), "\0é\ud800", math.inf, 2**70]
)
def test_values_arrive_unchanged(working, value):
    assert get(add.delay([value], [])) == [value]


def test_the_request_has_the_options_and_representations_of_the_call(working):
    user = uuid4()
    assert get(shop.shown.apply_async([1], {"b": "c"}, user=user)) == ["[1]", "{'b': 'c'}", user]
    assert get(shop.shown.apply_async((1,), {"b": 2}, kwargsrepr="…")) == ["(1,)", "…", None]


def test_typed_values_are_text_that_can_be_found_and_edited(working):
    uid = uuid4()
    given = [uid, {"days": [date(2026, 1, 1)], "note": "1.10"}], [Decimal("1.10")]
    edited, broken = (add.apply_async(given, countdown=600) for _ in range(2))
    args = {"a": [str(uid), {"days": ["2026-01-01"], "note": "1.10"}], "b": ["1.10"]}
    assert working.job(edited, "args") == args
    with awa.Client(working.url) as client:
        for result, value in ((edited, 2.5), (broken, "hunter2")):
            client.edit_job_args(working.job(result, "id"), set={"b": [value]})
            client.retry(working.job(result, "id"))
    assert repr(get(edited)) == repr([*given[0], Decimal("2.5")])
    until(lambda: working.job(broken) == "failed")
    errors = str(working.job(broken, "errors"))
    assert "args.b.0" in errors
    assert "hunter2" not in errors


def test_doctor_reports_a_chord_that_waits_for_a_cancelled_job(working, bare):
    def findings():
        return bare("--database-url", working.url, "--json", "doctor").out

    result = chord([add.s(3, 4).set(countdown=600)])(total.s())
    with awa.Client(working.url) as client:
        client.cancel(working.job(result.parent[0], "id"))
    assert "celery_chord_blocked" in findings()
    result.parent[0].revoke()
    with pytest.raises(ChordError):
        get(result)
    assert "celery_chord_blocked" not in findings()


def test_hooks_of_a_base_class_see_the_result(working):
    result = divide.delay(6, 3)
    assert get(result) == 2
    until(lambda: working.job(result) == "completed")
    assert working.notes(result.id) == ["success SUCCESS"]
    with awa.Client(working.url) as client:
        assert client.get_job(working.job(result, "id")).result == 2


def test_retries_are_attempts_of_one_job(working, bare):
    passes, fails = shop.flaky.delay(2), shop.flaky.delay(9)
    assert get(passes) == 2
    assert working.job(passes, "state, attempt") == ("completed", 3)
    with pytest.raises(OSError, match="not yet"):
        get(fails)
    assert working.job(fails, "state, attempt, errors -> -1 ->> 'kind'") == ("failed", 4, "OSError")
    shown = bare("--database-url", working.url, "job", "show", str(working.job(fails, "id")))
    assert "4 of 4" in shown.out


def test_a_retry_changes_the_arguments_of_its_job(working):
    result = shop.count_down.delay(2)
    assert get(result) == 2
    assert working.job(result, "args, attempt") == ({"n": 0}, 3)


def test_a_failed_job_can_be_edited_and_retried_and_its_chain_continues(working):
    last = (divide.s(6, 0).on_error(errback.s()) | add.s(1)).delay()
    with pytest.raises(ZeroDivisionError):
        get(last)
    until(lambda: working.job(last.parent) == "failed")
    job_id, attempt, errors = working.job(last.parent, "id, attempt, errors")
    assert (attempt, errors[0]["kind"]) == (1, "ZeroDivisionError")
    assert "a / b" in errors[0]["traceback"]
    assert working.notes(last.parent.id) == [
        "errback ZeroDivisionError",
        "failure ZeroDivisionError",
    ]
    with awa.Client(working.url) as client:
        client.edit_job_args(job_id, set={"b": 2})
    operate(working, "retry", job_id)
    assert get(last) == 4


def test_groups_chords_and_links(working):
    assert group(add.s(n, n) for n in range(3)).delay().get(timeout=WAIT_S) == [0, 2, 4]
    assert get(chord([add.s([n], []) for n in range(450)])(add.s([]))) == [[n] for n in range(450)]
    add.apply_async(([1], [2]), link=total.s("linked"))
    assert until(lambda: working.notes("linked")) == ["3"]


def test_a_task_is_the_parent_of_those_that_it_publishes_and_can_be_kept(working):
    last = (shop.forward.s() | add.si(1, 2)).delay()
    assert get(last) == 3
    parent_id, metadata = working.job(last.parent, "id, metadata")
    assert metadata[KEEP_KEY] == 30 * 86_400
    with awa.Client(working.url) as client:
        for child in (last, app.AsyncResult(get(last.parent))):
            assert client.get_job(working.job(child, "id")).parent_id == parent_id


def test_a_chord_fails_with_a_part_and_continues_after_its_retry(working):
    result = chord([add.s(1, 2), divide.s(6, 0)])(total.s("repaired"))
    with pytest.raises(ChordError):
        get(result)
    with pytest.raises(ZeroDivisionError):
        result.get(timeout=WAIT_S)
    until(lambda: working.job(result.parent[1]) == "failed")
    job_id = working.job(result.parent[1], "id")
    with awa.Client(working.url) as client:
        client.edit_job_args(job_id, set={"b": 2})
    operate(working, "retry", job_id)
    assert get(result) == 6
    assert working.notes("repaired") == ["6.0"]


def test_a_revoked_part_fails_its_chord(working):
    result = chord([add.s(1, 2), add.s(3, 4).set(countdown=600)])(total.s())
    result.parent[1].revoke()
    with pytest.raises(ChordError):
        get(result)


def test_a_task_that_was_revoked_before_it_was_published_does_not_run(working):
    task_id = str(uuid4())
    app.control.revoke(task_id)
    result = divide.apply_async((1, 1), task_id=task_id)
    until(lambda: working.job(result) == "cancelled")
    assert working.notes(task_id) == []
    assert "task_revoked" in working.notes("signal")


def test_only_terminate_stops_a_running_task(working):
    result = shop.stuck.delay()
    until(lambda: result.state == "PROGRESS")
    pid = result.info["pid"]
    result.forget()
    result.revoke()
    assert (working.job(result), result.state) == ("running", "PENDING")
    result.revoke(terminate=True)
    assert (working.job(result), result.state) == ("cancelled", "REVOKED")
    until(lambda: not psutil.pid_exists(pid))


@pytest.mark.parametrize(
    ("name", "error", "by_stamp"),
    [
        (None, "Ended", False),
        ("SIGUSR1", "SoftTimeLimitExceeded", False),
        ("SIGUSR1", "SoftTimeLimitExceeded", True),
    ],
)
def test_a_terminated_task_gets_its_signal_and_can_clean_up(working, name, error, by_stamp):
    call, stamps = shop.tidy.s(), {"order": str(uuid4())}
    call.stamp(**stamps)
    result = call.delay()
    until(lambda: result.state == "PROGRESS")
    if by_stamp:
        result.revoke_by_stamped_headers(stamps, terminate=True, signal=name)
    else:
        result.revoke(terminate=True, signal=name)
    assert working.job(result) == "cancelled"
    reported = until(lambda: working.notes(f"{result.id} terminated by"))
    assert reported == [str(int(signal.Signals[name or "SIGTERM"]))]
    until(lambda: f"tidied after {error}" in working.notes(result.id))
    assert result.state == "REVOKED"


def test_a_custom_request_hears_of_the_start_the_soft_limit_and_the_failure(working):
    result = shop.tidy.apply_async(soft_time_limit=0.2)
    until(lambda: working.job(result) == "failed")
    assert {"accepted", "timeout True", "failed"} <= set(working.notes(result.id))


def test_an_expired_task_is_cancelled_and_can_be_retried(working):
    result = add.apply_async((1, 2), expires=datetime(2020, 1, 1, tzinfo=UTC))
    with pytest.raises(TaskRevokedError):
        get(result)
    until(lambda: working.job(result) == "cancelled")
    assert working.job(result, "errors -> -1 ->> 'kind'") == "Expired"
    operate(working, "retry", working.job(result, "id"))
    assert get(result) == 3


def test_timeout_of_a_job_is_its_time_limit(working):
    result = shop.stuck.apply_async(countdown=3600)
    limit = """UPDATE awa.deferred_jobs SET metadata = metadata || '{"_awa_timeout": 0.1}',
                      run_at = now() WHERE job_id = %s RETURNING 1"""
    working.rows(limit, working.job(result, "id"))
    with pytest.raises(TimeLimitExceeded):
        get(result)


def test_default_timeout_of_the_client_does_not_apply():
    client = awa.AsyncClient(task_timeout=1)
    Handlers(client, SimpleNamespace(app=app, queue_of=lambda kind: "q", forget_tracers=dict))
    assert len(client.tasks) > 2
    assert all(task.applies_timeout for task in client.tasks)


def test_time_limits(working):
    assert get(shop.stuck.apply_async(soft_time_limit=0.3)) == "interrupted"
    result = shop.stuck.apply_async(time_limit=0.1)
    with pytest.raises(TimeLimitExceeded):
        get(result)
    until(lambda: working.job(result) == "failed")
    assert working.job(result, "attempt") == 1
    if VERSION >= (5, 6):  # Celery 5.3 doesn't call on_failure for it
        assert working.notes(result.id) == ["failure TimeLimitExceeded"]


def test_a_task_over_its_rate_limit_frees_its_slot(working):
    assert get(shop.limited.delay()) == "ran"
    second = shop.limited.delay()
    until(lambda: working.job(second, "state, attempt") == ("scheduled", 0))


def test_a_task_whose_process_dies_runs_again_only_if_celery_would(working):
    early, late = shop.crash_early.delay(), shop.crash_late.delay()
    with pytest.raises(WorkerLostError):
        get(early)
    until(lambda: working.job(early) == "failed")
    assert working.job(early, "attempt") == 1
    assert get(late) == "survived"
    assert get(shop.reject.delay()) == "accepted"


def test_a_task_that_always_kills_its_process_is_stopped(working):
    result = shop.crash_always.delay()
    with pytest.raises(WorkerLostError):
        get(result)
    until(lambda: working.job(result) == "failed")
    assert working.job(result, "attempt, errors -> -1 ->> 'kind'") == (4, "WorkerKilled")


def test_the_worker_outlives_the_process_that_forks_its_pool(working):
    def parent(pid):
        return int(subprocess.check_output(["ps", "-o", "ppid=", "-p", str(pid)]))

    os.kill(parent(parent(get(shop.about.delay())[2])), signal.SIGKILL)
    for _ in range(3):  # more than it has processes
        with pytest.raises(WorkerLostError):
            get(shop.crash_early.delay())
    assert get(add.delay(1, 2)) == 3


class Bomb:
    def __reduce__(self):
        return shop.note, ("unpickled",)


def test_pickle_is_refused_unless_the_application_accepts_it(working):
    result = add.apply_async((Bomb(), 1), serializer="pickle")
    with pytest.raises(ContentDisallowed):
        get(result)
    assert working.job(result) == "failed"
    assert working.notes("unpickled") == []


def test_erase_removes_results(working):
    result = add.delay("ada", "@example.org")
    assert get(result) == "ada@example.org"
    operate(working, "erase", working.job(result, "id"))
    for table in ("jobs", "results"):
        assert working.rows(f"SELECT FROM awa.celery_{table} WHERE task_id = %s", result.id) == []


def test_inspect_describes_the_worker(working):
    inspect = app.control.inspect()
    ((name, reply),) = inspect.ping().items()
    assert reply == {"ok": "pong"}
    assert [queue["name"] for queue in inspect.active_queues()[name]] == ["celery"]
    assert {"add", "limited [rate_limit=1/h]"} <= set(inspect.registered()[name])
    assert get(add.delay(1, 2)) == 3
    assert until(lambda: inspect.stats()[name]["total"].get("add"))
    assert inspect.stats()[name]["pool"]["max-concurrency"] == 2
    assert app.control.inspect(["another@host"]).ping() is None
    assert "no effect" in app.control.rate_limit("add", "1/s", reply=True)[0][name]["error"]


def test_native_tasks_run_in_the_same_worker(working):
    working.rows("""SELECT awa.enqueue('native', '{"n": 1}', 'celery')""")
    until(
        lambda: working.rows("SELECT FROM awa.jobs WHERE kind = 'native' AND state = 'completed'")
    )


def test_beat_schedule_runs_on_the_scheduler(working):
    with awa.Client(working.url) as client:
        schedule = client.list_cron_jobs()[0]
        assert (schedule["cron_expr"], schedule["timezone"]) == ("0 9 2-8 * +1", "Europe/Berlin")
        job = client.trigger_cron_job("first monday")
        assert until(lambda: client.get_job(job.id).result) == 3


def test_doctor_names_what_has_no_effect(working, bare):
    findings = bare("--database-url", working.url, "--json", "doctor").document["findings"]
    details = {finding["code"]: finding["detail"] for finding in findings}
    assert "Flower" in details["celery"]
    assert details["celery_settings"].count("no effect") == 1
    assert "worker_prefetch_multiplier" in details["celery_settings"]
    assert "unknown task 'divid'; the closest is 'divide'" in details["celery_settings"]
    assert "too often" in details["celery_settings"]


def test_probes_of_a_breaker_do_not_fail_although_celery_would_not_retry_them(working):
    with awa.Client(working.url) as client:
        rule = client.create_rule("breaker", {"min_attempts": 1}, {"kinds": ["divide", "stuck"]})
        try:
            with pytest.raises(ZeroDivisionError):
                get(divide.delay(1, 0))
            until(lambda: working.rows("SELECT FROM awa.rule_values WHERE state = 'open'"))
            probes = [divide.s(1, 0).on_error(errback.s()).delay()]
            probes.append(shop.stuck.apply_async(time_limit=0.1))

            def have_failed():
                working.rows("UPDATE awa.rule_values SET due_at = now()")
                return all(working.job(one, "errors") for one in probes)

            until(have_failed)
            for one in probes:
                assert working.job(one) != "failed"
                assert (one.ready(), working.notes(one.id)) == (False, [])
            client.cancel(working.job(probes[1], "id"))
        finally:
            client.end_rule(rule["id"])
    working.rows(
        "UPDATE awa.deferred_jobs SET run_at = now() WHERE job_id = %s",
        working.job(probes[0], "id"),
    )
    with pytest.raises(ZeroDivisionError):
        get(probes[0])
    until(lambda: working.job(probes[0]) == "failed")
    assert working.notes(probes[0].id) == ["errback ZeroDivisionError", "failure ZeroDivisionError"]


def test_retry_tells_breakers_whether_the_task_has_chosen_its_time(working):
    waits = {"countdown": "pacing", "eta": "pacing", "exc": "requested", "except": "requested"}
    waits |= {"backoff": None, "no time": None}
    tasks = {way: shop.throttled.delay(way) for way in waits}
    until(lambda: all(working.job(task, "errors") for task in tasks.values()))
    stored = {way: working.job(task, "errors -> 0 ->> 'wait'") for way, task in tasks.items()}
    for task in tasks.values():
        task.revoke()
    assert stored == waits


def test_preview_compares_an_edit_with_the_parameters_of_the_task(working):
    with awa.Client(working.url) as client:
        get(add.delay(1, 2))  # so the worker has started
        later = add.apply_async((1, 2), countdown=3600)
        selection = {"kind": add.name, "state": "scheduled"}
        seen = client.preview_batch_operation("edit_args", {"set": {"other": 1}}, selection)
        later.revoke()
    assert any("argument other, so" in warning for warning in seen["warnings"])
