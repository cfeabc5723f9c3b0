"""The numbers of an operation hold while workers run, and its end says which jobs are left."""

import asyncio
import shlex
from datetime import UTC, datetime

import pytest

from awa.batch import service
from awa.batch.kinds.cancel import Cancel
from awa.batch.preview.preview import preview
from awa.batch.request.records import remaining
from awa.batch.run.scan import Scan
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.drift import PlanDrifted
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.telemetry.metrics import registry
from tests.batch.kit import (
    LATER,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    operate,
    promote,
    run_to_end,
    value,
)
from tests.fixtures.engine import World

WORK = {"kind": "work"}
UNIQUE = {"unique_opts": {"key": "k"}}


async def token(conn, kind, spec, where=WORK):
    return {"plan_token": (await preview(conn, kind, where, spec))["plan_token"]}


async def ended(conn, runner, operation):
    await run_to_end(runner)
    return await check_sums(conn, operation["id"])


async def continued(conn, runner, operation):
    """Continue an operation, and return the ids of the jobs that this changes."""
    rest = await ended(conn, runner, await submit_continuation(conn, operation["id"]))
    items, _ = await service.items_page(conn, rest["id"], outcome="processed")
    return [item["job_id"] for item in items]


async def scanned(conn, runner, operation):
    while (await check_sums(conn, operation["id"]))["state"] != "running":
        assert await runner.step()


@pytest.fixture
async def raced(conn, runner):
    """A cancellation of ten jobs. Three start before its scan, and one starts after it."""
    world = await World.on(conn)
    await add_jobs(conn, 10, args={"order": 7, "password": "hunter22"})
    plan = await token(conn, "cancel", {})
    await add_jobs(conn, 2)
    completes, fails, _ = await world.claim(limit=3)
    operation = await submit(conn, "cancel", WORK, {}, hold_jobs=False, **plan)
    await scanned(conn, runner, operation)
    await world.finish([completes])
    await world.finish([fails], "retried", delay_s=600.0)
    await world.claim(limit=1)
    return await ended(conn, runner, operation)


async def test_every_previewed_job_is_accounted_for(raced):
    counts = [raced[name] for name in ("previewed", "left_before_scan", "processed", "skipped")]
    assert counts == [10, 0, 9, 1]
    assert (raced["still_running"], raced["remaining"]) == (2, {})


@pytest.fixture
async def limited(conn, runner):
    """A cancellation of ten jobs, whose limit leaves three. One of those runs."""
    world = await World.on(conn)
    await add_jobs(conn, 10, args={"order": 7, "password": "hunter22"})
    await world.claim(limit=1)
    plan = await token(conn, "cancel", {})
    await add_jobs(conn, 2)
    return await operate(
        conn, runner, "cancel", {}, WORK, reason="partner is down", max_jobs=7, **plan
    )


async def test_continuation_of_a_cancellation_lets_attempts_finish(limited, conn, runner):
    rest = await ended(conn, runner, await submit_continuation(conn, limited["id"]))
    assert (rest["spec"], rest["processed"], rest["still_running"]) == ({}, 3, 1)


async def test_offered_command_changes_the_remaining_jobs(limited, conn, runner, awa):
    async def output(*words):
        return (await asyncio.to_thread(awa, *words)).out

    assert (await output("bulk", "list")).split()[-4:] == ["kind:work", "partner", "is", "down"]
    items = await output("bulk", "items", str(limited["id"]))
    assert ("work" in items, "order" in items) == (True, True)
    shown = await output("bulk", "show", str(limited["id"]))
    assert "3 jobs still" in shown
    await output(*shlex.split(shown.rpartition(": awa ")[2]), "--yes")
    await run_to_end(runner)
    assert await jobs_by(conn, "state") == {"cancelled": 9, "running": 1, "available": 2}


async def test_page_links_to_a_preview_of_the_remaining_jobs(limited, console):
    page = await console.get(f"/operations/{limited['id']}")
    assert ("order" in page.text, "hunter22" in page.text) == (True, False)
    (link,) = (a for a in page.all("a") if a.text.startswith("Cancel the remaining jobs"))
    assert "Cancel 3 jobs" in (await console.follow(link.attributes["href"])).text


@pytest.mark.parametrize("looked_up_max", [0, 100])
async def test_offer_leaves_out_changed_jobs_that_still_match(
    conn, runner, monkeypatch, looked_up_max
):
    monkeypatch.setattr(remaining, "LOOKED_UP_MAX_JOBS", looked_up_max)
    ids = await add_scheduled(conn, 5)
    done = await operate(conn, runner, "reschedule", {"shift_seconds": 60}, WORK, max_jobs=3)
    assert done["remaining"] == {"scheduled": 2}
    assert await continued(conn, runner, done) == ids[3:]


async def test_search_for_retryable_jobs_counts_those_between_two_failures(conn, runner):
    world = await World.on(conn)
    ids = await add_jobs(conn, 4)
    await world.finish((await world.claim(limit=4))[:3], "retried", delay_s=600.0)
    await conn.execute("""UPDATE awa.deferred_jobs SET errors = '[{"error": "no"}]'""")
    await conn.execute(
        "UPDATE awa.deferred_jobs SET errors = jsonb_set(errors, '{0,at}', to_jsonb(now()))"
    )
    await promote(conn, ids[:2])
    await world.claim(limit=1)
    done = await operate(conn, runner, "cancel", {}, {"state": "retryable"})
    assert done["remaining"] == {"running": 1, "available": 1}
    assert await continued(conn, runner, done) == ids[:2]


async def test_stopped_operation_counts_the_jobs_that_it_has_not_reached(conn, runner):
    await add_jobs(conn, 3)
    operation = await submit(conn, "move_queue", WORK, {"queue": "b"})
    await scanned(conn, runner, operation)
    await service.pause(conn, operation["id"])
    assert (await service.cancel(conn, operation["id"]))["remaining"] == {"available": 3}


async def test_operation_completes_if_the_count_is_too_slow(conn, connect, runner, monkeypatch):
    monkeypatch.setattr(remaining, "COUNT_MAX_MS", 20)
    operation = await submit(conn, "cancel", WORK, {})
    await scanned(conn, runner, operation)
    async with (other := await connect()).transaction():
        await other.execute("LOCK awa.deferred_jobs")
        done = await ended(conn, runner, operation)
    assert (done["state"], done["remaining"]) == ("completed", None)
    assert "couldn't be counted" in remaining.sentences(done)[0]


@pytest.mark.parametrize("is_due_again", [False, True])
async def test_cancellation_finds_a_job_that_evades_each_phase_of_its_scan(
    conn, runner, monkeypatch, is_due_again
):
    world, walk = await World.on(conn), Scan._walk
    ids = await add_jobs(conn, 1)

    async def evaded(scan, cursor, rows):
        if cursor["phase"] == "window":
            await world.finish(await world.claim(limit=1), "retried", delay_s=600.0)
        if cursor["phase"] == "started" and is_due_again:
            await promote(conn, ids)
        return await walk(scan, cursor, rows)

    monkeypatch.setattr(Scan, "_walk", evaded)
    done = await operate(conn, runner, "cancel", {"running": True}, WORK)
    assert (done["processed"], done["remaining"]) == (1, {})


async def test_statement_sees_a_job_as_running_that_ends_meanwhile(conn, connect):
    world, reader = await World.on(conn), await connect()
    await add_jobs(conn, 1)
    claimed = await world.claim(limit=1)
    async with reader.transaction():
        await reader.execute("DECLARE jobs CURSOR FOR SELECT count(*) FROM awa.running_jobs")
        await world.finish(claimed, "retried", delay_s=600.0)
        assert await value(reader, "FETCH jobs") == 1


async def test_cancellation_returns_to_a_running_job_that_its_chunk_missed(
    conn, runner, monkeypatch
):
    await add_jobs(conn, 1)
    operation = await submit(conn, "cancel", WORK, {"running": True})
    await scanned(conn, runner, operation)
    await (await World.on(conn)).claim(limit=1)
    with monkeypatch.context() as patched:  # as if the job started just after the look-up
        patched.setattr(Cancel, "statement", "kinds/cancel")
        await runner.step()
    assert (await ended(conn, runner, operation))["processed"] == 1


@pytest.mark.parametrize(("kind", "outcome"), [("retry", "failed"), ("rerun", "completed")])
async def test_announced_conflict_stays_when_the_key_becomes_free(conn, runner, kind, outcome):
    world = await World.on(conn)
    for _ in range(2):
        await add_jobs(conn, 1, **UNIQUE)
        await world.finish(await world.claim(limit=1), outcome)
    plan = await token(conn, kind, {})
    operation = await submit(conn, kind, WORK, {}, max_rows_per_second=1, **plan)
    await scanned(conn, runner, operation)
    await runner.step(now=datetime.now(UTC) + LATER)
    assert await world.finish(await world.claim(limit=1))
    done = await ended(conn, runner, operation)
    assert done["totals"] == {"processed": {"changed": 1}, "errored": {"unique_conflict": 1}}
    first, second = (await service.items_page(conn, done["id"]))[0]
    assert second["error"] == f"job {first['job_id']} holds its unique key"
    assert (done["remaining"], await world.claim(limit=1)) == ({}, [])
    assert await value(conn, "SELECT count(*) FROM awa.announced_skips") == 0


async def test_skip_that_passes_after_the_preview_restores_no_job(conn, runner):
    world = await World.on(conn)
    await add_jobs(conn, 1, **UNIQUE)
    cancelled = (await operate(conn, runner, "cancel", {}, WORK))["id"]
    await add_jobs(conn, 1, **UNIQUE)
    plan = await token(conn, "retry", {}, {"state": "cancelled"})
    seen = await preview_undo(conn, cancelled)
    operation = await undo(conn, cancelled, plan_token=seen["plan_token"])
    await world.finish(await world.claim(limit=1))
    assert (await ended(conn, runner, operation))["processed"] == 0
    with pytest.raises(PlanDrifted, match="1 fewer to skip"):
        await submit(conn, "retry", {"state": "cancelled"}, {}, **plan)


async def test_unique_conflicts_do_not_count_towards_the_error_budget(conn, runner, monkeypatch):
    monkeypatch.setattr("awa.batch.run.steps.ERROR_BUDGET_ITEMS", 1)
    for queue in "ab":
        await add_jobs(conn, 1, queue=queue, unique_opts={"by_queue": True})
    done = await operate(conn, runner, "move_queue", {"queue": "b"}, {"queue": "a"})
    assert (done["state"], done["errored"]) == ("completed", 1)


async def test_leader_counts_each_submission_and_end_once(conn, runner):
    def count(name, **labels):
        name = f"awa_batch_operations_{name}_total"
        return registry.get_sample_value(name, {"op_kind": "cancel", **labels})

    await conn.execute("SELECT awa.submit_batch_operation('cancel', '{}', '{}', true)")
    await service.cancel(conn, (await submit(conn, "cancel", WORK, {}))["id"])
    await operate(conn, runner, "cancel", {}, WORK)
    await runner.guarded_step(asyncio.Event())  # counts the one that no step has ended
    assert count("submitted") == 3
    assert [count("finalized", state=state) for state in ("completed", "cancelled")] == [2, 1]
