"""A rescue blames a job for a crash only if the job ran alone, after three earlier crashes."""

from datetime import timedelta

from awa.core.db import run
from awa.core.engine.maintaining.maintenance_tasks import record_on_failed_kinds, take_pending_hooks
from awa.jobs import read
from tests.concurrency.stage import Actor, Stage

GONE_S = -1.0
SEGFAULT = "was ended by SIGSEGV"


async def worker_of(stage: Stage) -> Actor:
    """Return a new runtime that isolates suspects. Rescued jobs are available to it."""
    worker = await stage.actor()
    await note(worker)
    await worker.promote(await worker.now(later_s=6))
    return worker


async def note(worker, suspects=(), watched=None, *, alone=False, cleared=()):
    params = {
        "id": worker.runtime_id,
        "suspects": [job.lane_seq for job in suspects],
        "watched": watched and watched.lane_seq,
        "runs_alone": alone,
        "cleared": [job.lane_seq for job in cleared],
        "on_trial": False,
    }
    return await run.count(worker.conn, "working/note_suspects", params)


async def report(worker, started, elsewhere=0):
    params = {
        "runtime": worker.runtime_id,
        "exit_reason": SEGFAULT,
        "started": [job.lane_seq for job in started],
        "started_in_process": len(started) + elsewhere,
        "ago_s": 0.0,
    }
    return await run.value(worker.conn, "awa.report_crash", params)


async def lose_workers(stage: Stage, times: int) -> Actor:
    """Lose workers while they run all jobs, and return the next one."""
    for _ in range(times):
        worker = await worker_of(stage)
        await note(worker, await worker.claim())
        await worker.rescue(stale_after_s=GONE_S)
    return await worker_of(stage)


async def last_error(worker, job_id):
    return (await worker.job(job_id))["errors"][-1]


async def test_shared_crashes_use_no_attempts_and_blame_nobody(stage: Stage) -> None:
    jobs = await (await stage.actor()).enqueue(2, max_attempts=2)
    worker = await lose_workers(stage, 5)
    for job in jobs:
        row = await worker.job(job)
        assert (row["state"], row["attempt"], row["max_attempts"]) == ("available", 5, 7)
        assert [(e["kind"], e["crashes"]) for e in row["errors"]] == [
            ("RuntimeLost", number) for number in range(1, 6)
        ]
        assert "shared the crash with 1 other job;" in row["errors"][-1]["error"]
    await stage.audit()


async def test_spared_attempt_is_no_failure_and_shows_in_the_history(stage: Stage) -> None:
    (job,) = await (await stage.actor()).enqueue()
    worker = await lose_workers(stage, 1)
    stays = await run.rows(worker.conn, "awa.job_stations", {"id": job, "max_rows": 9})
    assert [stay["outcome"] for stay in stays] == ["snoozed", None]
    history = (await read.detail(worker.conn, job))["events"]
    assert [e["error_kind"] for e in history if e["what"] == "attempt_failed"] == ["RuntimeLost"]


async def test_history_says_why_a_suspect_waits(stage: Stage) -> None:
    (job,) = await (await stage.actor()).enqueue()
    worker = await lose_workers(stage, 2)
    await worker.finish(await worker.claim(), "snoozed", delay_s=60.0)
    *_, put_off, due = (await read.detail(worker.conn, job))["events"]
    assert "suspects" in put_off["text"]
    assert "2 crashes" in due["text"]


async def test_jobs_of_a_lost_worker_return_within_five_seconds_the_last_one_first(stage) -> None:
    worker = await worker_of(stage)
    jobs = await worker.enqueue(5)
    await worker.claim()
    await worker.rescue(stale_after_s=GONE_S)
    due = [(await worker.job(job))["run_at"] for job in jobs]
    assert [one - due[-1] for one in due] == [timedelta(seconds=s) for s in (4, 3, 2, 1, 0)]


async def test_fourth_crash_fails_a_job_that_runs_alone(stage: Stage) -> None:
    (job,) = await (await stage.actor()).enqueue(max_attempts=1000)
    worker = await lose_workers(stage, 3)
    (claimed,) = await worker.claim()
    await record_on_failed_kinds(worker.conn, worker.runtime_id, [claimed.kind])
    await note(worker, [claimed], claimed, alone=True)
    await worker.rescue(stale_after_s=GONE_S)
    assert await worker.state(job) == "failed"
    assert (await last_error(worker, job))["kind"] == "WorkerKilled"
    events = "SELECT array_agg(subject) FROM awa.events WHERE action = 'worker.killed_by_job'"
    assert await stage.fetch(events) == ([str(job)],)
    assert len(await take_pending_hooks(worker.conn, [claimed.kind], max_rows=9)) == 1


async def test_suspect_is_not_blamed_while_others_may_have_run(stage: Stage) -> None:
    (job,) = await (await stage.actor()).enqueue()
    worker = await lose_workers(stage, 3)
    (claimed,) = await worker.claim()
    await note(worker, [claimed], claimed)
    await report(worker, [claimed], elsewhere=1)  # in another database of a fleet
    await worker.rescue()
    assert await worker.state(job) == "retryable"


async def test_reported_crash_hands_back_the_jobs_that_had_not_started(stage: Stage) -> None:
    worker = await worker_of(stage)
    jobs = await worker.enqueue(3, max_attempts=1)
    claimed = await worker.claim()
    assert await report(worker, claimed[:2])
    assert await worker.rescue() == (0, 3, 0)
    assert await worker.states(jobs) == ["failed", "failed", "available"]
    unstarted = await worker.job(jobs[2])
    assert (unstarted["attempt"], unstarted["errors"]) == (0, [])
    error = await last_error(worker, jobs[0])
    assert (error["kind"], error["exit"]) == ("RuntimeLost", SEGFAULT)


async def test_job_with_one_attempt_is_the_culprit_if_it_was_the_only_one(stage: Stage) -> None:
    worker = await worker_of(stage)
    (job,) = await worker.enqueue(max_attempts=1)
    await report(worker, await worker.claim())
    await worker.rescue()
    error = await last_error(worker, job)
    assert (error["kind"], SEGFAULT in error["error"]) == ("WorkerKilled", True)


async def test_suspect_that_waited_for_its_turn_gets_no_crash(stage: Stage) -> None:
    jobs = await (await stage.actor()).enqueue(2)
    worker = await lose_workers(stage, 2)
    started, waiting = await worker.claim()
    await note(worker, [started], started)
    await worker.rescue(stale_after_s=GONE_S)
    crashes = {job: (await last_error(worker, job))["crashes"] for job in jobs}
    assert crashes == {started.job_id: 3, waiting.job_id: 2}


async def test_cleared_suspect_gets_a_crash_only_outside_the_turn_of_another(stage) -> None:
    await (await stage.actor()).enqueue(2)
    worker = await lose_workers(stage, 2)
    cleared, watched = await worker.claim()
    await note(worker, [cleared, watched], watched, cleared=[cleared])
    await worker.rescue(stale_after_s=GONE_S)
    assert (await last_error(worker, cleared.job_id))["crashes"] == 2
    worker = await worker_of(stage)
    claimed = {job.job_id: job for job in await worker.claim()}
    cleared, watched = claimed[cleared.job_id], claimed[watched.job_id]
    await note(worker, [cleared, watched], watched, cleared=[cleared])
    await worker.finish([watched])
    await worker.rescue(stale_after_s=GONE_S)
    assert (await last_error(worker, cleared.job_id))["crashes"] == 3


async def test_worker_that_is_killed_during_its_shutdown_casts_no_suspicion(stage) -> None:
    (job,) = await (await stage.actor()).enqueue()
    worker = await lose_workers(stage, 3)
    (claimed,) = await worker.claim()
    await note(worker, [claimed], claimed, alone=True)
    await run.count(worker.conn, "working/note_stopping", {"id": worker.runtime_id})
    await worker.rescue(stale_after_s=GONE_S)
    assert await worker.state(job) == "retryable"
    assert "crashes" not in await last_error(worker, job)


async def test_crashes_are_forgotten_after_a_day(stage: Stage) -> None:
    (job,) = await (await stage.actor()).enqueue()
    worker = await lose_workers(stage, 2)
    await worker.finish(await worker.claim(), "snoozed", delay_s=90_000.0)
    await worker.promote(await worker.now(later_s=90_001))
    await lose_workers(stage, 1)
    assert (await last_error(worker, job))["crashes"] == 1


async def test_crashes_are_remembered_behind_many_other_errors(stage: Stage) -> None:
    (job,) = await (await stage.actor()).enqueue(max_attempts=1000)
    worker = await lose_workers(stage, 1)
    for kind in ("ProcessDied", *["OSError"] * 26):
        await worker.finish(await worker.claim(), "retried", delay_s=0.0, error={"kind": kind})
        await worker.promote()
    await lose_workers(stage, 1)
    errors = (await worker.job(job))["errors"]
    assert (len(errors), errors[1]["kind"], errors[-1]["crashes"]) == (25, "ProcessDied", 2)


async def test_malformed_errors_do_not_break_a_rescue(stage: Stage) -> None:
    for crashes in ("[3]", '"3"', "1e30", "null"):
        errors = f'[1, {{"crashes": {crashes}, "at": "2999-01-01T00:00:00Z"}}]'
        assert await stage.fetch("SELECT awa.crashes_of(%s, now())", errors) == (0,)


async def test_deadline_after_a_crash_does_not_count_against_the_job(stage: Stage) -> None:
    worker = await worker_of(stage)
    (job,) = await worker.enqueue()
    await worker.claim(deadline_s=10)
    assert await worker.rescue(now=await worker.now(later_s=11)) == (0, 0, 0)
    assert await worker.rescue(now=await worker.now(later_s=31)) == (1, 1, 0)
    assert (await last_error(worker, job))["counts"] is False


async def test_attempts_of_an_older_worker_count_because_it_isolates_nobody(stage: Stage) -> None:
    worker = await stage.actor()
    (job,) = await worker.enqueue(max_attempts=2)
    await worker.claim()
    await worker.rescue(stale_after_s=GONE_S)
    assert (await worker.job(job))["max_attempts"] == 2


async def test_suspect_does_not_start_while_its_worker_is_declared_dead(stage: Stage) -> None:
    worker, leader = await worker_of(stage), await stage.actor()
    await worker.enqueue()
    claimed = await worker.claim()
    async with stage.until_end() as go_on, leader.conn.transaction():
        await leader.rescue(stale_after_s=GONE_S)
        late = await go_on.enter_async_context(worker.blocked(note(worker, claimed)))
    assert late.result() == 0


async def test_reported_crash_of_the_leader_frees_its_lease(stage: Stage) -> None:
    leader = await worker_of(stage)
    lease = {"name": "maintenance", "holder": leader.runtime_id, "ttl_s": 60.0, "now": None}
    await run.row(leader.conn, "awa.take_lease", lease)
    await report(leader, [])
    assert await stage.fetch("SELECT expires_at < now() FROM awa.leases") == (True,)
