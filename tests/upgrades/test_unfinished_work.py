"""This version finishes the work that release 2.0 has left, and undoes its operations."""

import json
from collections import Counter
from pathlib import Path
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.core.db.catalog import CANONICAL, LANES
from awa.core.db.pool import connect
from awa.testing import drain
from tests.batch.kit import EXACT, check_sums, claim_jobs, rows, value
from tests.upgrades import unfinished_work as work
from tests.upgrades.releases import RELEASES, Version, check_out

APPLICATION = str(Path(__file__).with_name("leave_unfinished.py"))
JOBS_OF_A_CASE = 8


@pytest.mark.slow
@pytest.mark.parametrize("storage", [LANES, pytest.param(CANONICAL, marks=pytest.mark.long)])
async def test_unfinished_work_of_release_2_0_is_finished_and_undone(storage, empty_database_url):
    """Filling the database is expensive, so one test checks all parts."""
    url = empty_database_url
    old = Version(check_out(RELEASES[18]), url)
    old.migrate("--storage", storage)
    old.run(APPLICATION)
    async with awa.AsyncClient(url) as client, await connect(url) as conn:
        await client.migrate()
        await check_unique_jobs(client)
        await check_operations(client, conn, url)
        await check_workflows(client, conn)


async def check_unique_jobs(client):
    tasks, sweep = work.define_unique_tasks(client, is_new=True)
    stored = {
        (job.kind, job.context.get("tenant")): job.id
        for job in await client.list_jobs(queue="unique")
    }
    assert len(stored) == 7
    assert (await sweep.enqueue()).id == stored["sweep", None]
    for tenant in ("initech", "globex", "acme"):
        work.tenant.set(tenant)
        for task in tasks:
            job = await task.enqueue(7)
            assert job.id == stored.setdefault((job.kind, tenant), job.id)
    jobs = await client.list_jobs(queue="unique")
    assert sorted(job.id for job in jobs) == sorted(stored.values())
    assert {job.state for job in jobs} == {"available", "scheduled"}


async def check_operations(client, conn, url):
    query = "SELECT id FROM awa.batch_operations WHERE reason = %s"
    operations = {case: await value(conn, query, case) for case in work.CASES}
    for operation_id in operations.values():
        await check_sums(conn, operation_id)
    for case, (_, stage) in work.CASES.items():
        if stage.startswith(("scanning", "running")):  # the operation still holds its jobs
            assert await claim_jobs(conn, case, JOBS_OF_A_CASE) == [], case
    late = await client.insert_many([awa.Draft({}, kind="late", queue=case) for case in work.CASES])

    await drain(client, "idle")  # runs only operations
    requests = [operations[case] for case in work.CASES if case.endswith("requested")]
    for request in requests:
        assert (await check_sums(conn, request))["state"] == "pending"
    await approve(conn, url, requests)
    await drain(client, "idle")
    undone = {case for case, (_, stage) in work.CASES.items() if stage.startswith("undo-")}
    await check_results(client, conn, operations, changed=work.CASES.keys() - undone)

    undos = {}
    for case, operation_id in operations.items():
        undos[case] = (await client.undo_batch_operation(operation_id))["id"]
    await drain(client, "idle")
    await check_results(client, conn, undos, changed=undone)
    untouched = await client.list_jobs(kind="late", state="available", limit=100)
    assert {job.id: (job.queue, job.args) for job in untouched} == {
        job.id: (job.queue, {}) for job in late
    }


async def approve(conn, url, requests):
    name = f"bob_{uuid4().hex}"
    await conn.execute(f"CREATE ROLE {name} LOGIN PASSWORD 'test'")
    try:
        await conn.execute("SELECT awa.grant_role(%s, 'operator')", [name])
        async with awa.AsyncClient(make_conninfo(url, user=name, password="test")) as approver:
            for request in requests:
                await approver.approve_batch_operation(request)
    finally:
        await conn.execute(f"DROP OWNED BY {name}; DROP ROLE {name}")


async def check_results(client, conn, operations, *, changed):
    """Check that the jobs of these cases have their change, and the others their first values."""
    for case, operation_id in operations.items():
        operation = await check_sums(conn, operation_id)
        totals = {"processed": {"changed": JOBS_OF_A_CASE}}
        assert (operation["state"], operation["totals"]) == ("completed", totals), case

    originals = await rows(conn, f"SELECT {EXACT} FROM originals ORDER BY id")
    jobs = await rows(
        conn, f"SELECT {EXACT} FROM awa.jobs WHERE 'backlog' = ANY (tags) ORDER BY id"
    )
    assert len(originals) == JOBS_OF_A_CASE * len(work.CASES)
    for original, job in zip(originals, jobs, strict=True):
        case = original["queue"]
        job["errors"] = [error["kind"] for error in job["errors"]]
        expected = original | (changes(work.CASES[case][0], original) if case in changed else {})
        assert job == expected, case

    # The unique key of a job follows its new kind and arguments.
    last_of_each_case = jobs[JOBS_OF_A_CASE - 1 :: JOBS_OF_A_CASE]
    unique = [job for job in last_of_each_case if job["state"] != "cancelled"]
    calls = [awa.Draft(json.loads(job["args"]), kind=job["kind"]) for job in unique]
    work.tenant.set("acme")
    duplicates = await client.insert_many(calls, unique_opts=work.UNIQUE)
    assert [job.id for job in duplicates] == [job["id"] for job in unique]


def changes(kind, job):
    """Return the values that an operation of this kind gives a job."""
    match kind:
        case "cancel":
            return {"state": "cancelled", "errors": ["Cancelled"]}
        case "edit_args":
            return {"args": job["args"].replace('"n"', '"number"')[:-1] + ',"bucket":"new"}'}
        case "move_queue":
            origin = {f"_awa_original_{name}": job[name] for name in ("queue", "priority")}
            return work.SPECS[kind] | {"metadata": job["metadata"] | origin}
        case _:
            return work.SPECS[kind]


async def run_workflows(client):
    """Run the workflows and their children, and leave the jobs of the other queues."""
    for queue in ("default", "children", "default"):
        await drain(client, queue, reraise=True)


async def check_workflows(client, conn):
    ran = []
    _, follow = work.define_workflows(client, ran, is_new=True)
    for key in work.KEYS:
        await follow.options(sequential=key == "sequential").enqueue(key, "new task")
    await drain(client, "default", reraise=True)
    assert ran == []

    cancellation = "SELECT id FROM awa.batch_operations ORDER BY submitted_at LIMIT 1"
    undo = await client.undo_batch_operation(await value(conn, cancellation))
    await client.retry((await client.list_jobs("kind:flow state:failed"))[0])
    await run_workflows(client)
    assert {key for key, _ in ran} == {"child", "sequential"}

    for job in await client.list_jobs("kind:flow arg:has_child=false"):
        await client.signal(job, "go")
    await run_workflows(client)
    in_turn = ["first ends", "second begins", "second ends"]
    after_regaining = ["second ends", "child", "first ends"]
    orders = {
        "signal": in_turn,
        "child": ["child", *in_turn],
        "sequential": ["child", *in_turn],
        "cancelled": after_regaining,
        "failed": after_regaining,
    }
    for key in work.KEYS:
        expected = [*orders[key], "old task", "new task"]
        assert [what for ran_key, what in ran if ran_key == key] == expected, key
    assert (await check_sums(conn, undo["id"]))["totals"] == {"processed": {"changed": 1}}
    jobs = await client.list_jobs("queue:default,children")
    assert Counter(job.state for job in jobs) == {"completed": 24}
