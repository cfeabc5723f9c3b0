"""The commands that explain jobs, and those for rules, suggest changes that spare other jobs."""

from asyncio import to_thread

import pytest

from tests.batch.sequential import STRICT
from tests.jobs.causes.scene import ERROR, acme_fails, attempt, invoice
from tests.rules.kit import serve

BACKDATE = """UPDATE awa.finished_jobs SET finalized_at = '2020-01-01',
                  errors = jsonb_set(errors, '{0,at}', '"2020-01-01T00:00:00Z"')"""
RECENT = """SELECT array_agg(id) FROM awa.jobs
             WHERE state = 'failed' AND finalized_at > now() - interval '1 day'"""


@pytest.mark.parametrize("words", [[], ["state:failed", "--since", "2h"]])
async def test_retry_of_why_spares_failures_before_its_period(conn, awa, follow, words):
    await attempt(conn, [invoice(0, "acme")], lambda _: True)
    await conn.execute(BACKDATE)
    (recent,) = await (await acme_fails(conn)).fetch(RECENT)
    ran = await to_thread(awa, "why", *words)
    await follow(ran.out, "after the fix", source="jobs/causes/cli.py", changes=recent)


async def test_why_suggests_no_hold_that_drops_a_part_of_the_search(conn, awa):
    ((first, *_),) = await (await acme_fails(conn)).fetch(RECENT)
    for search, has_hold in (f"id:{first}", False), ("age:<1h", False), ("error:tax", True):
        assert ("rule hold" in (await to_thread(awa, "why", search)).out) is has_hold


async def test_hold_of_why_spares_other_tenants(conn, awa, follow):
    world = await acme_fails(conn)
    await world.enqueue(1, "billing", tags=["tenant:acme"])
    other = await world.enqueue(1, "billing", tags=["tenant:hooli"])
    ran = await to_thread(awa, "why")
    await follow(ran.out, "Hold these", source="jobs/causes/cli.py", changes=[])
    assert await world.claim_ids(queue="billing") == other


async def test_retry_of_a_cause_spares_other_queues_and_cancelled_jobs(world, awa, follow):
    retried, cancelled = await world.enqueue(2, "a")
    await world.enqueue(1, "b")
    for queue in "ab":
        await world.finish(await world.claim(queue=queue), "retried", error=ERROR, delay_s=3600)
    await world.cancel([cancelled])
    ran = await to_thread(awa, "job", "causes", "--queue", "a")
    await follow(ran.out, source="jobs/cli/causes.py", changes=[retried])


@pytest.mark.parametrize("after", ["After fixing", "To go on"])
async def test_job_behind_a_halt_points_to_the_halting_job(world, awa, follow, after):
    first, second = await world.enqueue_keyed(2, **STRICT)
    await world.finish(await world.claim(), "failed", error=ERROR)
    ran = await to_thread(awa, "job", "show", str(second))
    await follow(ran.out, after, source="jobs/cli/live_status.py", changes=[first], add=())


async def test_preview_of_a_rule_cancels_only_its_running_jobs(world, awa, follow):
    running = await world.enqueue(1, kind="a")
    await world.enqueue(1, kind="b")
    await world.claim()
    await world.enqueue(1, kind="a")
    ran = await to_thread(awa, "rule", "hold", "kind:a", "--preview")
    await follow(ran.out, "To cancel them", source="rules/cli.py", changes=running)


async def test_end_and_undo_of_a_rule_spare_jobs_that_were_already_in_its_queue(world, awa, follow):
    moved = await world.enqueue(2, kind="a")
    await world.enqueue(1, "slow", kind="a")
    created = await to_thread(awa, "rule", "move", "kind:a", "--to", "slow", "--yes")
    await serve(world)
    # Ending the rule records its jobs as the items of an operation.
    ended = await follow(created.out, "To end it", source="rules/cli.py", changes=moved, add=())
    await follow(ended.out, "To undo that", source="rules/render.py", changes=moved)


async def test_pause_of_a_release_spares_others_and_the_doctor_keeps_it(conn, awa, follow):
    await attempt(conn, [invoice(0)] * 20, lambda _: True, release="2")
    await attempt(conn, [invoice(0)] * 40, lambda _: False, release="1")
    await conn.execute("INSERT INTO awa.releases VALUES ('1'), ('2') ON CONFLICT DO NOTHING")
    await conn.execute("UPDATE awa.releases SET deployed_at = now()")
    only = {"changes": ["2"], "add": (), "watching": "SELECT release, paused_at FROM awa.releases"}
    why = await to_thread(awa, "why")
    await follow(why.out, "from claiming", source="jobs/causes/cli.py", **only)
    doctor = await to_thread(awa, "doctor")
    assert "release resume" not in doctor.out
