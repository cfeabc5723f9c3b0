"""Trials: the sample, the verdict, and what happens when the sample can't run."""

import json
from datetime import timedelta

import psycopg
import pytest

import awa
from awa.batch.kinds import KINDS
from awa.batch.request import trial
from awa.batch.request.records import read
from awa.batch.run import trial as steps
from awa.batch.run.runner import Runner
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.monitoring.diagnosing.diagnosis import examine
from tests.batch.kit import (
    WORK,
    Conn,
    Row,
    add_jobs,
    check_sums,
    jobs_by,
    new_runner,
    run_to_end,
    value,
)
from tests.batch.ordering import delayed, set_wait
from tests.batch.trials import OLD, actions, advance, notices, sampled, work
from tests.fixtures.engine import World


@pytest.mark.parametrize("hold_jobs", [False, True])
async def test_operation_continues_after_a_sample_from_across_its_jobs_has_succeeded(
    conn: Conn, pool: Pool, runner: Runner, hold_jobs: bool
) -> None:
    operation = await sampled(conn, runner, hold_jobs=hold_jobs)
    sample = operation["trial"]["sample"]
    assert (operation["processed"], len(set(sample))) == (10, 10)
    assert max(sample) - min(sample) > 30
    await work(conn, succeed=7, fail=2)
    assert (await advance(conn, runner, operation))["trial"]["state"] == "watching"
    await work(conn, succeed=1)
    await run_to_end(await new_runner(conn, pool))  # another leader
    operation = await check_sums(conn, operation["id"])
    assert (operation["state"], operation["processed"]) == ("completed", 300)
    assert await actions(conn, operation) == ["trial_started", "trial_passed"]


async def test_failed_trial_pauses_and_notifies_until_somebody_resumes(
    conn: Conn, pool: Pool, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    operation = await sampled(conn, runner)
    await control.pause(conn, operation["id"])
    assert (await control.resume(conn, operation["id"]))["trial"]["state"] == "watching"
    await work(conn, fail=3)
    operation = await advance(conn, runner, operation)
    assert (operation["state"], operation["processed"]) == ("paused", 10)
    assert "trial_failed" in {finding.code for finding in await examine(conn)}
    (notice,) = await notices(pool, monkeypatch)
    assert notice["event"] == "batch_operation.trial_failed"
    assert "3 of 10" in notice["text"]
    await control.resume(conn, operation["id"], actor="ada")
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 300
    assert (await actions(conn, operation))[-1] == "trial_overridden"


async def test_operation_pauses_if_the_failure_rate_rises_later(
    conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    operation = await sampled(conn, runner, 1_000)
    await work(conn, succeed=10)
    await advance(conn, runner, operation)
    for failures, state in ((2, "running"), (40, "paused")):
        monkeypatch.setattr(steps, "RECHECK_AFTER", timedelta(days=1))
        changed = (await advance(conn, runner, operation, steps=1))["processed"]
        await work(conn, succeed=changed - operation["processed"] - failures, fail=failures)
        monkeypatch.setattr(steps, "RECHECK_AFTER", timedelta(0))
        operation = await advance(conn, runner, operation, steps=1)
        assert operation["state"] == state
    assert (await actions(conn, operation))[-1] == "failure_rate_rose"


async def test_sample_that_cannot_run_is_explained_and_reported_once(
    conn: Conn, pool: Pool, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    operation = await sampled(conn, runner)
    assert "no worker" in operation["trial"]["why"]
    await (await World.on(conn)).pause("new")
    monkeypatch.setattr(steps, "STALLED_AFTER", timedelta(0))
    for _ in range(2):
        operation = await advance(conn, runner, operation)
    assert (operation["state"], operation["processed"]) == ("running", 10)
    assert "paused" in operation["trial"]["why"]
    assert [notice["event"] for notice in await notices(pool, monkeypatch)] == [
        "batch_operation.trial_stalled"
    ]
    assert "trial_stalled" in {finding.code for finding in await examine(conn)}
    await control.cancel(conn, operation["id"])
    later = await submit(conn, "reschedule", OLD, {"shift_seconds": 86_400}, trial={"jobs": 2})
    assert "due at" in (await advance(conn, runner, later))["trial"]["why"]


async def test_skipped_jobs_are_replaced_and_a_sample_of_all_jobs_completes(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 5, priority=1)
    await add_jobs(conn, 5, priority=3)
    wanted = ("set_priority", {"queue": "default"}, {"priority": 1})
    first = await submit(conn, *wanted, trial={"jobs": 4})
    assert (await advance(conn, runner, first))["processed"] == 4
    await control.cancel(conn, first["id"])
    second = await submit(conn, *wanted, trial={})
    assert (await advance(conn, runner, second))["state"] == "completed"


async def test_trial_of_a_rerun_follows_the_copies(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 20, queue="new")
    await work(conn, succeed=20)
    operation = await submit(conn, "rerun", {"queue": "new"}, {}, trial={"jobs": 5})
    assert (await advance(conn, runner, operation))["trial"]["waiting"] == 5
    await work(conn, fail=1)
    assert (await advance(conn, runner, operation))["state"] == "paused"


async def test_python_and_sql_accept_and_refuse_the_same_trials(conn: Conn) -> None:
    wrong = [50, {"job": 5}, {"jobs": 0}, {"jobs": 1.5}, {"jobs": 1001}, {"min_success": 90}]
    cases = [("retry", invalid) for invalid in wrong] + [
        (kind, {"jobs": 5}) for kind in (*KINDS, "undo")
    ]
    call = "SELECT awa.new_trial(%s, %s::jsonb)"
    for kind, trial_option in cases:
        if trial_option in wrong or kind in trial.KINDS_WITHOUT_RUNS:
            with pytest.raises(awa.ValidationError, match="trial"):
                trial.new_trial(kind, trial_option)
            with pytest.raises(psycopg.errors.InvalidParameterValue):
                await value(conn, call, kind, json.dumps(trial_option))
        else:
            assert await value(conn, call, kind, json.dumps(trial_option)) == trial.new_trial(
                kind, trial_option
            )
    call = """SELECT awa.submit_batch_operation('retry', '{"queue": "a"}', '{}', trial => '{}')"""
    assert (await read.get(conn, await value(conn, call)))["trial"]["jobs"] == 50


async def until_others_wait(conn: Conn, runner: Runner, operation: Row) -> None:
    """Run all other operations as far as they get, and then count the sample again."""
    await delayed(conn, runner, operation, "running")
    await run_to_end(runner)
    await set_wait(conn, operation, None)
    await advance(conn, runner, operation)


@pytest.mark.parametrize("hold_jobs", [None, True])
async def test_sample_runs_although_later_operations_wait_with_their_default_holds(
    conn: Conn, runner: Runner, world: World, hold_jobs: bool | None
) -> None:
    await add_jobs(conn, 20)
    edit = await submit(conn, "edit_args", WORK, {"set": {"v": 1}}, trial={"jobs": 3})
    for queue in ("slow", "slower"):
        await submit(conn, "move_queue", WORK, {"queue": queue}, hold_jobs=hold_jobs)
    edit = await advance(conn, runner, edit)
    await until_others_wait(conn, runner, edit)
    assert await world.claim_ids() == ([] if hold_jobs else sorted(edit["trial"]["sample"]))


async def test_sample_runs_although_a_later_operation_has_parked_it(
    conn: Conn, runner: Runner, world: World
) -> None:
    operation = await sampled(conn, runner, 20, trial={"jobs": 3})
    await submit(conn, "move_queue", {"queue": "new"}, {"queue": "newer"})
    assert await world.claim(3, "new") == []
    await until_others_wait(conn, runner, operation)
    await work(conn, succeed=3)
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"new": 3, "newer": 17}
