"""Sequential jobs run in order, and operators can see and repair a halted key."""

import psycopg
import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.submit.undo import preview_undo
from awa.core.engine.maintaining import maintenance_tasks
from awa.dead_letters import service as dead_letters
from awa.jobs.change import cancel_job
from awa.testing import drain
from tests.batch.kit import operate
from tests.batch.sequential import STRICT, halt
from tests.rules import kit as rules


def said(seen):
    return [each["jobs"] for each in seen["consequences"] if each["tie"] == "sequential"]


@pytest.mark.parametrize("repair", ["retry", "cancel", "discard", "erase"])
async def test_failed_job_halts_its_key_until_it_is_repaired(world, runner, repair):
    first, second, *_ = await halt(world)
    assert await maintenance_tasks.retain_finished(world.conn, keep_s=0, completed_keep_s=0) == 0
    assert (await world.admit(), await world.claim_ids()) == (0, [])
    if repair == "cancel":
        assert (await cancel_job(world.conn, first)).state == "cancelled"
    else:
        seen = await preview(world.conn, repair, {"ids": [first]}, {})
        assert said(seen) == ([] if repair == "retry" else [3])
        await operate(world.conn, runner, repair, {}, {"ids": [first]})
    assert await world.claim_ids() == [first if repair == "retry" else second]


async def test_dead_letter_halts_its_key_beyond_any_retention(world, runner):
    first, second, *_ = await halt(world)
    await operate(world.conn, runner, "move_to_dlq", {}, {"ids": [first]})
    assert await dead_letters.retain(world.conn, keep_s=0) == 0
    await cancel_job(world.conn, first)
    assert await world.fetch("SELECT count(*) FROM awa.dlq_entries") == (0,)
    assert await world.claim_ids() == [second]


async def test_job_keeps_its_place_while_it_is_held_or_waits_for_a_callback(world):
    rule = await rules.create(world, "hold", tag="held")
    await world.enqueue_keyed(tags=["held"], **STRICT)
    second = await world.enqueue_keyed(priority=1, **STRICT)
    assert await rules.take(world) == []
    await rules.end(world, rule)
    await rules.serve(world)
    (job,) = await rules.take(world)
    await world.wait(job, callback := await world.register(job))
    assert (await world.admit(), await world.claim_ids()) == (0, [])
    await world.respond(callback, "complete")
    assert await world.claim_ids() == second


async def test_limit_rule_lets_a_line_through_in_order(world):
    ids = await world.enqueue_keyed(3, **STRICT) + await world.enqueue_keyed(3, "b", **STRICT)
    await rules.create(world, "limit", {"max_running": 1}, kind="k")
    ended = []
    for _ in ids:
        await rules.serve(world)
        ended += await world.finish(await rules.take(world))
    assert sorted(ended, key=lambda job: job in ids[3:]) == ids


async def test_jobs_from_before_the_option_run_first(world):
    older = await world.enqueue_keyed(2, priority=4)
    for job in older + await world.enqueue_keyed(2, priority=1, **STRICT):
        assert await world.finish(await world.claim()) == {job: "completed"}


async def test_previews_count_released_jobs_and_warn_about_a_late_return(world, runner):
    a, b = [await world.enqueue_keyed(5, key, **STRICT) for key in "ab"]
    for ids, released in ((a[:2] + b[:1], [7]), (a[1:], []), (a, [])):
        assert said(await preview(world.conn, "cancel", {"ids": ids}, {})) == released
    cancel = await operate(world.conn, runner, "cancel", {}, {"ids": [a[0], b[3]]})
    assert said(await preview_undo(world.conn, cancel["id"])) == [1]


async def test_preview_counts_the_jobs_behind_a_gap_in_the_middle_of_a_line(world):
    ids = await world.enqueue_keyed(6, **STRICT)
    warnings = []
    await cancel_job(world.conn, ids[1], warn=warnings.extend)
    assert ["4 later jobs" in warning for warning in warnings] == [True]
    for kind, selected, later in (
        ("cancel", [ids[2], ids[4]], [2]),
        ("erase", [ids[1], ids[4]], [1]),  # the cancelled job has left the line already
        ("discard", [ids[1]], []),
    ):
        assert said(await preview(world.conn, kind, {"ids": selected}, {})) == later


async def test_program_that_cancels_a_job_is_warned_only_if_it_leaves_a_gap(world, caplog):
    _, middle, last = await world.enqueue_keyed(3, **STRICT)
    await cancel_job(world.conn, middle)
    await cancel_job(world.conn, last)
    assert [f"job {job} will run without it" in caplog.text for job in (middle, last)] == [1, 0]


async def test_preview_warns_if_a_job_leaves_its_line_by_an_edit_or_its_expiry(database_url):
    async with awa.AsyncClient(database_url) as client:

        @client.task(concurrency_key="account-{account}", sequential=True, expires=3_600)
        async def apply(account: int, event: int): ...

        jobs = await apply.enqueue_many(apply.draft(1, event) for event in range(4))
        await apply.enqueue(3, 0)
        await client.pause_queue("default")
        await client.start(["default"], roles={"worker"})  # publishes the template of the key
        for kind, spec, counts in (
            ("edit_args", {"set": {"account": 2}}, [2]),
            ("edit_args", {"set": {"account": 3}}, [2, 1]),
            ("edit_args", {"set": {"event": 9}}, []),
            ("reschedule", {"shift_seconds": 7_200}, [1, 2]),
        ):
            seen = await client.preview_batch_operation(kind, spec, {"ids": [jobs[1].id]})
            assert said(seen) == counts


async def test_pages_name_the_job_that_halts_a_key(world, api):
    first, *_, last = await halt(world)
    page = (await api.get(f"/jobs/{last}")).text
    assert f">job {first}</a>" in page.partition("This one waits for")[2]
    page = (await api.get(f"/jobs/{first}")).text
    assert ("has halted its key" in page, "Cancel this job" in page) == (True, True)


async def test_http_takes_the_option(world, api):
    for mode in (True, "continue"):
        job = {"kind": "k", "concurrency_key": str(mode), "sequential": mode}
        (await api.post("/api/jobs", json=job)).raise_for_status()
    modes = [(await world.job(job))["metadata"] for job in await world.claim_ids()]
    assert modes == [{"_awa_sequential": True}, {"_awa_sequential": "continue"}]


async def test_workflow_has_the_turn_until_it_ends(database_url):
    async with awa.AsyncClient(database_url) as client:
        runs = []

        @client.task
        async def child(n: int):
            runs.append(n)

        @client.workflow(concurrency_key="k", sequential=True)
        async def flow(n: int):
            await child.run(n)
            await child.run(n + 1)

        await client.insert_many([flow.draft(0), flow.draft(2)])
        await drain(client)
    assert runs == [0, 1, 2, 3]


async def test_fleet_keeps_the_jobs_of_a_key_in_one_database(two):
    async with awa.Fleet(two.urls) as fleet:
        for _ in range(6):
            await fleet.insert({}, kind="apply", concurrency_key="k", sequential=True)
        jobs_by_database = [await fleet[name].list_jobs(kind="apply") for name in two.urls]
    assert sorted(map(len, jobs_by_database)) == [0, 6]


async def test_options_that_contradict_the_order_are_refused(database_url, world):
    async def apply(n: int): ...

    async with awa.AsyncClient(database_url) as client:
        with pytest.raises(awa.ValidationError, match="requires a concurrency_key"):
            client.task(sequential=True)(apply)
        with pytest.raises(awa.ValidationError, match="requires a concurrency_key"):
            await client.insert_many([{}, {}], kind="k", sequential=True)
        task = client.task(concurrency_key="k{n}", sequential=True)(apply)
        for name, value in (("delay", 5), ("concurrency_limit", 2), ("sequential", "yes")):
            with pytest.raises(awa.ValidationError, match=name):
                await task.options(**{name: value}).enqueue(1)
    with pytest.raises((psycopg.Error, awa.AwaError), match="can't be delayed"):
        await world.enqueue_keyed(run_at=await world.now(later_s=60), **STRICT)
    assert await world.audit() == {}
