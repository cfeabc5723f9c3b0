"""Debounced calls: the last arguments run last, and a call during a run adds exactly one job."""

import asyncio
import json
from datetime import timedelta
from random import Random

import pytest

import awa
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.tasks.prepare import prepare
from awa.core.tasks.task import Tasks
from tests.concurrency.stage import Actor, Stage

TASKS = Tasks()
TASKS.add(dict, print, kind="index", debounce=awa.Debounce("p-{product}", 100, 1000))
NEVER_WAIT = "SET statement_timeout = '10s'"
OPEN = """SELECT coalesce(array_agg((args ->> 'n')::int ORDER BY id), '{}') FROM awa.jobs
           WHERE finalized_at IS NULL"""


def new_call(n, product=1):
    return prepare({"product": product, "n": n}, {"kind": "index"}, TASKS)


async def call(actor: Actor, n: int) -> int:
    (inserted,) = await enqueue_many(actor.conn, [new_call(n)])
    return inserted.job_id


async def start(actor: Actor, later_s: float = 200):
    """Let time pass, and claim what is due."""
    await actor.promote(await actor.now(later_s=later_s))
    await actor.admit()
    return await actor.claim()


def numbers(claimed) -> list[int]:
    return [json.loads(job.args)["n"] for job in claimed]


async def open_calls(actor: Actor) -> list[int]:
    await actor.audit()
    return (await actor.fetch(OPEN))[0]


async def run_all(actor: Actor) -> list[int]:
    """Complete one job after the other, and return the calls that ran."""
    ran = []
    while claimed := await start(actor, 10_000):
        ran += numbers(claimed)
        await actor.finish(claimed)
    assert await open_calls(actor) == []
    left = "SELECT (SELECT count(*) FROM awa.older_debounced_jobs), count(*) FROM awa.unique_keys"
    assert await actor.fetch(left) == (0, 0)
    return ran


async def first_called(actor: Actor, seconds_ago: float) -> None:
    await actor.conn.execute(
        "UPDATE awa.deferred_jobs SET created_at = now() - %s", [timedelta(seconds=seconds_ago)]
    )


async def test_steady_calls_postpone_the_job_until_max_seconds(stage: Stage) -> None:
    caller = await stage.actor()
    job = await call(caller, 1)
    await first_called(caller, 950)
    assert await call(caller, 2) == job
    row = await caller.job(job)
    assert row["run_at"] - row["created_at"] == timedelta(seconds=1000)
    assert await run_all(caller) == [2]


async def test_call_waits_for_the_open_transaction_of_the_first_call(stage: Stage) -> None:
    first, second = await stage.actors(2)
    async with stage.until_end() as calling, first.conn.transaction():
        job = await call(first, 1)
        later = await calling.enter_async_context(second.blocked(call(second, 2)))
    assert later.result() == job
    assert await run_all(first) == [2]


async def test_call_waits_for_an_open_replacement_of_a_job_in_its_lane(stage: Stage) -> None:
    first, second = await stage.actors(2)
    job = await call(first, 1)
    await first.promote(await first.now(later_s=200))
    async with stage.until_end() as calling, first.conn.transaction():
        await call(first, 2)
        later = await calling.enter_async_context(second.blocked(call(second, 3)))
    assert later.result() == job
    assert await run_all(first) == [3]


async def test_call_waits_for_an_open_replacement_of_a_scheduled_job(stage: Stage) -> None:
    first, second = await stage.actors(2)
    await call(first, 1)
    async with stage.until_end() as calling, first.conn.transaction():
        await call(first, 2)
        await calling.enter_async_context(second.blocked(call(second, 3)))
    assert await run_all(first) == [3]


async def test_call_that_is_rolled_back_leaves_the_previous_arguments(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    await worker.conn.execute(NEVER_WAIT)
    await call(caller, 1)
    async with caller.rolled_back():
        await call(caller, 2)
        assert await start(worker) == []
    assert await run_all(worker) == [1]


async def test_calls_during_a_run_add_one_job_that_starts_after_it(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    job = await call(caller, 1)
    running = await start(worker)
    assert job != await call(caller, 2) == await call(caller, 3)
    assert await start(worker) == []
    await call(caller, 4)
    await worker.finish(running)
    assert await run_all(worker) == [4]


async def test_call_during_a_claim_adds_a_job_and_does_not_delay_the_run(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    await worker.conn.execute(NEVER_WAIT)
    await call(caller, 1)
    await worker.promote(await worker.now(later_s=200))
    async with caller.conn.transaction():
        async with stage.until_end() as calling, worker.conn.transaction():
            await worker.lock([(await worker.fetch("SELECT id FROM awa.jobs"))[0]])
            await calling.enter_async_context(caller.blocked(call(caller, 2)))
            running = await worker.claim()
        assert numbers(running) == [1]
        await worker.finish(running)
    assert await run_all(worker) == [2]


async def test_call_does_not_change_a_job_that_was_claimed_after_its_key_was_read(
    stage: Stage,
) -> None:
    caller, worker, other = await stage.actors(3)
    await call(caller, 1)
    async with caller.stopped_at("debounce.after_key", call(caller, 3)):
        running = await start(worker)
        await call(other, 2)
        await worker.finish(running, "returned")
    assert await run_all(worker) == [1, 3]


async def test_call_during_a_backoff_cancels_the_retry(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    old = await call(caller, 1)
    await worker.finish(await start(worker), "retried", delay_s=5000)
    new = await call(caller, 2)
    assert await worker.states([old, new]) == ["cancelled", "scheduled"]
    assert f"superseded by job {new}" in (await worker.job(old))["errors"][-1]["error"]
    assert await run_all(worker) == [2]


async def test_call_during_a_snooze_gets_a_job_of_its_own(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    old = await call(caller, 1)
    await worker.finish(await start(worker), "snoozed", delay_s=5000)
    assert await call(caller, 2) != old
    assert await run_all(worker) == [2]


async def test_failed_run_is_not_retried_after_a_call_that_came_during_it(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    await call(caller, 1)
    running = await start(worker)
    await call(caller, 2)
    await worker.finish(running, "retried", delay_s=0)
    assert await run_all(worker) == [2]


async def test_start_of_the_newer_job_cancels_the_retry_of_the_older(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    await call(caller, 1)
    running = await start(worker)
    await call(caller, 2)
    assert await start(worker) == []
    await worker.finish(running, "retried", delay_s=5000)
    assert numbers(await worker.claim()) == [2]
    assert await open_calls(worker) == [2]


async def test_retry_that_is_locked_while_the_newer_job_runs_never_follows_it(stage: Stage) -> None:
    caller, worker, operator = await stage.actors(3)
    await worker.conn.execute(NEVER_WAIT)
    old = await call(caller, 1)
    running = await start(worker)
    async with caller.conn.transaction():
        await call(caller, 2)
        await worker.finish(running, "retried", delay_s=5000)
    async with operator.rolled_back():
        await operator.lock([old])
        newer = await start(worker)
        assert numbers(newer) == [2]
        await worker.finish(newer)
    assert await run_all(worker) == []


async def test_failed_run_is_retried_if_the_call_during_it_is_rolled_back(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    await worker.conn.execute(NEVER_WAIT)
    await call(caller, 1)
    running = await start(worker)
    async with caller.rolled_back():
        await call(caller, 2)
        await worker.finish(running, "retried", delay_s=5000)
    assert await run_all(worker) == [1]


async def test_job_that_waits_for_a_callback_is_not_cancelled(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    old = await call(caller, 1)
    (running,) = await start(worker)
    await worker.wait(running, await worker.register(running))
    await call(caller, 2)
    assert await worker.state(old) == "waiting_external"


async def test_overdue_job_is_left_to_the_workers_while_calls_continue(stage: Stage) -> None:
    caller, worker = await stage.actors(2)
    await worker.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1}'""")
    await call(caller, 1)
    await first_called(caller, 2000)
    await call(caller, 2)
    await call(caller, 3)
    async with caller.conn.transaction():
        await call(caller, 4)
        running = await worker.claim()
        assert numbers(running) == [2]
        await worker.finish(running)
    assert await run_all(worker) == [4]


async def test_overdue_job_takes_more_calls_while_no_worker_serves_its_queue(stage: Stage) -> None:
    caller = await stage.actor()
    job = await call(caller, 1)
    await first_called(caller, 2000)
    assert await call(caller, 2) == await call(caller, 3) == job
    assert await run_all(caller) == [3]


async def test_later_call_has_the_higher_id_although_it_began_first(stage: Stage) -> None:
    slow, quick, worker = await stage.actors(3)
    async with slow.stopped_at("debounce.before_key", call(slow, 2)) as later:
        await call(quick, 1)
        running = await start(worker)
    assert later.result() > running[0].job_id
    await worker.finish(running, "retried", delay_s=5000)
    assert await run_all(worker) == [2]


async def test_sets_with_the_same_keys_in_opposite_order_do_not_deadlock(stage: Stage) -> None:
    first, second, holder = await stage.actors(3)
    calls = [new_call(n, product=n) for n in (1, 2, 3)]
    await enqueue_many(first.conn, calls)
    async with stage.until_end() as both, holder.conn.transaction():
        await enqueue_many(holder.conn, [calls[1]])
        tasks = [
            await both.enter_async_context(actor.blocked(enqueue_many(actor.conn, jobs)))
            for actor, jobs in ((first, calls), (second, calls[::-1]))
        ]
    forwards, backwards = ([job.job_id for job in jobs] for jobs in await asyncio.gather(*tasks))
    assert forwards == backwards[::-1] == sorted(forwards)


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in (2, 3, 4))])
async def test_random_steps_run_calls_in_order_and_the_last_one_last(stage: Stage, seed) -> None:
    caller, worker = await stage.actors(2)
    await worker.conn.execute(NEVER_WAIT)
    await worker.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1}'""")
    random, running, started, completed, last = Random(seed), [], [], [], []

    async def work():
        if random.random() < 0.5:
            claimed = await start(worker, random.choice([0, 200, 10_000]))
            running.extend(claimed)
            started.extend(numbers(claimed))
            assert len(running) <= 1
        elif running:
            outcome = random.choice(["completed", "retried", "retried", "snoozed", "returned"])
            await worker.finish(running, outcome, delay_s=random.choice([0, 5000]))
            completed.extend(numbers(running) if outcome == "completed" else ())
            running.clear()

    for n in range(40):
        if random.random() < 0.2:
            await first_called(caller, 2000)
        async with caller.conn.transaction(force_rollback=(is_undone := random.random() < 0.3)):
            await call(caller, -1 if is_undone else n)
            await work()
        last = last if is_undone else [n]
        for _ in range(random.randrange(4)):
            await work()
    await worker.finish(running)
    completed += numbers(running)
    rest = await run_all(worker)
    assert started + rest == sorted(started + rest)
    assert -1 not in started + rest
    assert (completed + rest)[-1:] == last
