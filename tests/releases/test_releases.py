"""Jobs know the release of their last attempt, deploys are events, and a release can be paused."""

import asyncio

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.core.engine.working import runtimes
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count
from awa.jobs import read
from awa.monitoring.diagnosing import diagnosis
from awa.timeline import marks
from tests.batch.kit import new_runner, operate
from tests.fixtures.deploys import pass_days, worker_of
from tests.fixtures.waiting import eventually

ERROR = {"error": "no", "kind": "Error"}


async def ids_of(client, release):
    return sorted(job.id for job in await client.list_jobs({"release": release}))


async def deploys(client):
    events = await client.list_events(action="release.deployed")
    return [event["subject"] for event in reversed(events)]


async def test_filter_finds_jobs_in_every_state_that_follows_an_attempt(conn, client):
    old, new = await worker_of(conn, "1.4"), await worker_of(conn, "1.5")
    expected = {}
    for worker in (old, new):
        own = [(await worker.waiting())[0]]
        for outcome, details in (
            ("completed", {}),
            ("completed", {"metadata": {"m": 1}}),
            ("failed", {"error": ERROR}),
            ("retried", {"error": ERROR, "delay_s": 600}),
            ("retried", {"delay_s": 600}),
            ("cancelled", {}),
        ):
            own += await worker.enqueue()
            await worker.finish(await worker.claim(), outcome, **details)
        own += await worker.enqueue()
        await worker.claim()
        expected[worker] = own
    await new.enqueue()
    assert await ids_of(client, "1.4") == expected[old]
    assert await ids_of(client, "1.5") == expected[new]
    counts = await count.counts_by_state(conn, JobFilter.parse({"release": "1.5"}))
    assert {state: one.jobs for state, one in counts.items() if one.jobs} == {
        **dict.fromkeys(("completed", "retryable"), 2),
        **dict.fromkeys(("failed", "cancelled", "running", "waiting_external"), 1),
    }


async def test_only_the_last_attempt_counts_and_a_returned_claim_is_none(conn, client):
    old, new = await worker_of(conn, "1.4"), await worker_of(conn, "1.5")
    ids = await old.enqueue()
    await old.finish(await old.claim(), "retried", error=ERROR, delay_s=0)
    await old.promote()
    await new.finish(await new.claim(), "returned")
    assert (await ids_of(client, "1.4"), await ids_of(client, "1.5")) == (ids, [])
    await new.finish(await new.claim(), "retried", delay_s=600)
    assert (await ids_of(client, "1.4"), await ids_of(client, "1.5")) == ([], ids)
    # Without the claim, only the error of the earlier attempt is left.
    await pass_days(old, 2)
    assert await ids_of(client, "1.4") == []


async def test_completed_jobs_belong_to_the_release_that_completed_them(conn):
    old, new = await worker_of(conn, "1.4"), await worker_of(conn, "1.5")
    plain, recorded, retried, returned, running = await old.enqueue(5)
    claimed = await old.claim()
    await old.finish(claimed[:1])
    await old.finish(claimed[1:2], metadata={"m": 1})
    await old.finish(claimed[2:3], "retried", error=ERROR, delay_s=0)
    await old.finish(claimed[3:4], "returned")
    await old.promote()
    await new.finish(await new.claim())
    listed = """SELECT ARRAY(SELECT generate_series(lower(r), upper(r) - 1)
                               FROM unnest(awa.completed_in_release(%s)) r)"""
    for release, ids in {"1.4": [plain, recorded], "1.5": [retried, returned], "2": []}.items():
        assert await (await conn.execute(listed, [release])).fetchone() == (ids,)
        found = await preview(conn, "rerun", {"release": release}, {})
        assert (found["total_matched"], [job["id"] for job in found["sample"]]) == (len(ids), ids)
    found = await preview(conn, "erase", {"release": "1.4"}, {})
    assert [job["id"] for job in found["sample"]] == [plain, recorded, running]


async def test_runtime_that_a_callback_reports_is_not_trusted_to_be_an_id(conn, client):
    worker = await worker_of(conn, "1.5")
    job_id, callback = await worker.waiting()
    await worker.respond(callback, "fail", error={"runtime_id": "theirs"})
    assert await ids_of(client, "1.5") == [job_id]


async def test_runtimes_are_kept_as_long_as_their_jobs(conn, client):
    worker = await worker_of(conn, "1.5")
    failed, kept = await worker.enqueue(2)
    first, second = await worker.claim()
    await worker.finish([first], "failed", error=ERROR)
    await worker.finish([second], metadata={"_awa_keep": 100 * 86_400})
    await runtimes.stop(conn, worker.runtime_id)
    await pass_days(worker, 20)
    assert await worker.fetch("SELECT count(*) FROM awa.runtimes") == (0,)
    assert await ids_of(client, "1.5") == [failed, kept]
    await pass_days(worker, 70)
    assert await ids_of(client, "1.5") == [kept]
    await pass_days(worker, 20)
    await pass_days(worker, 0)
    assert await worker.fetch("SELECT count(*) FROM awa.known_runtimes") == (0,)
    assert await client.list_releases() == []


async def test_restart_is_no_deploy_but_a_rollback_is(conn, client):
    async def restart(worker, release, queue="default"):
        await runtimes.stop(conn, worker.runtime_id)
        return await worker_of(conn, release, queue)

    await worker_of(conn, None)
    first, other = await worker_of(conn, "1.4"), await worker_of(conn, "search-7", "search")
    first = await restart(first, "1.4")
    canary = await restart(await worker_of(conn, "1.5"), "1.5")
    await restart(other, "search-7", "search")
    await runtimes.stop(conn, (await worker_of(conn, "1.4")).runtime_id)
    assert await deploys(client) == ["1.4", "search-7", "1.5"]
    await runtimes.stop(conn, first.runtime_id)
    await restart(canary, "1.4")
    assert await deploys(client) == ["1.4", "search-7", "1.5", "1.4"]
    newest, *_ = await marks(conn, "default")
    assert newest["description"] == "The release 1.4 was deployed: it follows 1.5"


async def test_workers_that_start_together_are_one_deploy(conn, connect, client):
    other = await connect()
    async with conn.transaction():
        await worker_of(conn, "1.5")
        second = asyncio.create_task(worker_of(other, "1.5"))

        async def is_waiting():
            blockers = "SELECT pg_blocking_pids(%s)"
            return (await (await conn.execute(blockers, [other.info.backend_pid])).fetchone())[0]

        await eventually(is_waiting)
    await second
    assert await deploys(client) == ["1.5"]


async def test_crash_names_its_release_in_the_timeline_and_the_charts(conn, client):
    worker = await worker_of(conn, "1.5")
    await worker.rescue(now=await worker.now(later_s=60))
    assert "(release 1.5)" in (await marks(conn))[0]["description"]
    (release,) = await client.list_releases()
    assert (release["workers"], release["crashes"]) == (0, 1)


async def test_paused_release_claims_nothing_while_others_do(conn, client):
    old, new, unnamed = [await worker_of(conn, name) for name in ("1.4", "1.5", None)]
    ids = await old.enqueue(4)
    running = await new.claim(1)
    paused = await client.pause_release("1.5", "olga", "wrong totals")
    assert (paused["paused_by"], paused.get("warnings")) == ("olga", None)
    assert await new.claim() == []
    assert await (await worker_of(conn, "1.5")).claim() == []
    assert await old.claim_ids(1) + await unnamed.claim_ids(1) == ids[1:3]
    assert await new.finish(running) == {ids[0]: "completed"}
    assert (await client.pause_release("1.5", "vera"))["paused_by"] == "olga"
    assert not (await client.resume_release("1.5", reason="fixed"))["paused"]
    assert await new.claim_ids() == ids[3:]
    resumed, pause = await client.list_events(action="release", limit=2)
    assert (resumed["action"], resumed["reason"]) == ("release.resumed", "fixed")
    assert (pause["action"], pause["actor"]) == ("release.paused", "olga")


async def test_pause_refuses_a_typo_and_warns_of_queues_without_a_worker(conn, client):
    await worker_of(conn, "1.5", "billing")
    with pytest.raises(awa.NotFound, match=r"'15'; the latest are 1\.5"):
        await client.pause_release("15")
    (unserved,) = (await client.pause_release("1.5"))["warnings"]
    assert "billing" in unserved
    (finding,) = [one for one in await diagnosis.examine(conn) if one.code == "release_paused"]
    assert (finding.severity, finding.command) == ("warning", "")
    with pytest.raises(awa.NotFound):
        await client.resume_release("1.6")


async def test_worker_reports_its_release_and_continues_after_a_pause(database_url, monkeypatch):
    monkeypatch.setenv("AWA_RELEASE", "v2/abc")
    async with awa.AsyncClient(database_url) as client:
        client.task(dict, kind="k")(lambda job: None)
        await client.pause_release("v2/abc", allow_unknown=True)
        job = await client.insert({}, kind="k")
        await client.start(["default"], roles=["worker"])
        try:
            assert (await client.get_job(job.id)).state == "available"
            await client.resume_release("v2/abc")
            await client.wait_job(job, timeout=60)
            assert await ids_of(client, "v2/abc") == [job.id]
        finally:
            await client.shutdown(timeout=0)


@pytest.mark.parametrize("value", [" 1.5", "x" * 201, "1\n5"])
def test_invalid_release_is_refused_at_startup(value):
    with pytest.raises(awa.ValidationError, match="AWA_RELEASE"):
        awa.Settings.from_env({"AWA_RELEASE": value})


async def test_rules_cannot_select_by_release(client):
    with pytest.raises(awa.ValidationError, match="awa release pause"):
        await client.create_rule("hold", {}, {"release": "1.5"})


@pytest.mark.parametrize(
    ("kind", "spec", "jobs"),
    [
        ("set_priority", {"priority": 1}, 2),
        ("cancel", {"running": True}, 3),
        ("retry", {}, 2),
        ("edit_args", {"set": {"a": 1}}, 3),
        ("rerun", {}, 1),
        ("erase", {}, 5),
    ],
)
async def test_operations_change_only_the_jobs_of_the_release(
    conn, client, pool, *, kind, spec, jobs
):
    for release in ("1.4", "1.5"):
        worker = await worker_of(conn, release, release)
        await worker.enqueue(5, release)
        done, failed, later, due, _ = await worker.claim(queue=release)
        await worker.finish([done])
        await worker.finish([failed], "failed", error=ERROR)
        await worker.finish([later], "retried", error=ERROR, delay_s=600)
        await worker.finish([due], "retried", error=ERROR, delay_s=0)
        await worker.promote()
        await worker.enqueue(1, release)
    given = {"release": "1.5"}
    seen = await client.preview_batch_operation(kind, spec, filter=given)
    awaited = 1 if kind == "edit_args" else 0  # the running job, whose attempt doesn't fail
    assert seen["total_matched"] == jobs + awaited
    assert (await operate(conn, await new_runner(conn, pool), kind, spec, given))[
        "processed"
    ] == jobs


async def test_history_of_a_job_names_the_release_of_each_attempt(conn):
    old, new = await worker_of(conn, "1.4"), await worker_of(conn, "1.5")
    (job_id,) = await old.enqueue()
    await old.finish(await old.claim(), "retried", error=ERROR, delay_s=0)
    await old.promote()
    await new.claim()
    events = (await read.detail(conn, job_id))["events"]
    claims = [event["text"] for event in events if event["what"] == "claimed"]
    assert [text.rpartition(", ")[2] for text in claims] == ["release 1.4", "release 1.5"]


async def test_timeline_names_the_release_of_an_operation(client):
    await client.submit_batch_operation("rerun", {}, filter={"release": "1.5"})
    (event,) = await client.list_events(action="operation.submitted")
    assert "release 1.5" in event["description"]


async def test_list_of_releases_is_refused_unless_it_is_one_quoted_name(client):
    with pytest.raises(awa.ValidationError, match="one release at a time"):
        await client.list_jobs("release:1.4,1.5")
    assert await client.list_jobs('release:"1.4,1.5"') == []
