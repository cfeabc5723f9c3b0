"""`set_kind`, `dedupe` and `set_concurrency` from SQL, HTTP, the command line and a fleet."""

import awa as library
from tests.batch.kit import add_jobs, jobs_by, run_to_end, value
from tests.fixtures.api import TOKENS, error_of
from tests.fixtures.engine import World

WORK = {"kind": "work"}


async def test_sql_submits_each_kind(conn, runner):
    world = await World.on(conn)
    await add_jobs(conn, 2, args={"n": 1}, concurrency_key="k")
    await add_jobs(conn, 1, args={"n": 2}, concurrency_key="k")
    call = """SELECT awa.submit_batch_operation(%s, '{"kind": "work"}', %s::jsonb)"""
    for kind, spec in (
        ("dedupe", '{"per": "arg:n"}'),
        ("set_concurrency", '{"limit": null}'),
        ("set_kind", '{"kind": "new"}'),
    ):
        await value(conn, call, kind, spec)
        await run_to_end(runner)
    assert [job.kind for job in await world.claim()] == ["new", "new"]
    assert await jobs_by(conn, "state") == {"running": 2, "cancelled": 1}


async def test_only_admins_rename_jobs_or_compare_hidden_values(new_api, conn):
    await add_jobs(conn, 2, args={"password": "hunter2", "n": 1})
    admin, operator = (new_api(tokens=TOKENS, token=role) for role in ("admin", "operator"))
    for kind, spec, is_for_admins in (
        ("set_kind", {"kind": "new"}, True),
        ("dedupe", {"per": "arg:password"}, True),
        ("dedupe", {"per": "arg:n"}, False),
        ("set_concurrency", {"limit": None}, False),
    ):
        body = {"op_kind": kind, "filter": WORK, "spec": spec}
        if is_for_admins:
            error_of(await operator.post("/api/batch-ops", json=body), 403, "forbidden")
        begun = await (admin if is_for_admins else operator).post("/api/batch-ops", json=body)
        assert (begun.status_code, begun.json()["spec"]) == (201, spec)


def test_limit_is_a_number_or_none_on_the_command_line(awa):
    words = ("--json", "bulk", "set-concurrency", "kind:a", "--yes")
    assert awa(*words, "--limit", "5").document["spec"] == {"limit": 5}
    assert awa(*words, "--limit", "none").document["spec"] == {"limit": None}
    assert [awa(*words, *wrong).code for wrong in ((), ("--limit", "0"), ("--limit", "x"))] == [
        2
    ] * 3


async def test_each_database_of_a_fleet_keeps_one_job(two):
    first = [two.enqueue(name, 3) for name in two.urls]
    async with library.Fleet(two.urls) as fleet:
        await fleet.start([], roles={"maintenance"})

        async def processed(begun):
            return (await fleet.wait_batch_operation((await begun)["id"], timeout=60))["processed"]

        where = {"queue": "email"}
        seen = await fleet.preview_batch_operation("dedupe", {"per": "kind"}, filter=where)
        assert seen["total_matched"] == 4
        dedupe = fleet.bulk.dedupe(where, per="kind", plan_token=seen["plan_token"])
        assert await processed(dedupe) == 4
        assert await processed(fleet.bulk.set_kind(where | {"state": "available"}, kind="new")) == 2
        assert sorted(job.id for job in await fleet.list_jobs(kind="new")) == sorted(first)
        (renamed,) = await fleet.list_batch_operations(limit=1)
        assert await processed(fleet.undo_batch_operation(renamed["id"])) == 2
        await fleet.shutdown()
