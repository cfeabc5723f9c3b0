"""Helpers for tests of rules."""

from contextlib import nullcontext

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.reading import run_query
from awa.rules import maintenance_tasks, service, states_query
from awa.timeline import service as timeline

DOWN = {"kind": "ConnectionError", "error": "down"}


def on(conn):
    """Return a connection as the databases that the service takes."""
    return {"": lambda: nullcontext(conn)}


async def create(world, action, spec=None, **filter):
    """Create a rule with SQL, without waiting for workers. Returns its id."""
    call = "SELECT awa.create_rule(%s, %s, %s, allow_all => true)"
    (rule,) = await world.fetch(call, action, Jsonb(spec or {}), Jsonb(filter))
    return rule


async def end(world, rule, **options):
    return await service.end(on(world.conn), rule, **options)


async def get(world, rule):
    return await service.get(on(world.conn), rule)


async def serve(world):
    """Do the leader's work until nothing is left. A breaker's first probe waits for five seconds,
    so that a slow test doesn't meet it.
    """
    has_more = True
    while has_more:
        has_more = await maintenance_tasks.serve(world.conn) >= maintenance_tasks.STEP_MAX_JOBS
        await world.conn.execute(
            "UPDATE awa.rule_values SET due_at = since + '5 s' WHERE state = 'open' AND wave = 0"
        )


async def sweep_again(world):
    await world.conn.execute("UPDATE awa.rule_sweep SET rules = '{}'")
    await serve(world)


async def take(world, limit=100, queue="default"):
    """Claim as a worker does, as long as the database says that there is more at once."""
    jobs = []
    for _ in range(100):
        claimed = await world.claim_call(limit - len(jobs), queue)
        jobs += claimed.jobs
        again = claimed.more or (claimed.throttle and claimed.throttle.again_s == 0)
        if len(jobs) == limit or not again:
            return jobs
    raise AssertionError("the claims never come to rest")


async def take_ids(world, limit=100, queue="default"):
    return [job.job_id for job in await take(world, limit, queue)]


async def held(world):
    query = (
        "SELECT ARRAY(SELECT job_id FROM awa.deferred_jobs WHERE held_by IS NOT NULL ORDER BY 1)"
    )
    return (await world.fetch(query))[0]


async def unconfirmed(world, rule, timeout_s=0.0):
    return await run.rows(world.conn, "awa.confirm_rule", {"id": rule, "timeout_s": timeout_s})


def tenant(name):
    return {"tags": ["other", f"tenant:{name}"]}


def tenants(jobs):
    return "".join(job.tags[-1].removeprefix("tenant:") for job in jobs)


async def states(world):
    """Return the state of each value that a rule is in force for."""
    return {row["value"]: row["state"] for row in await run_query(world.conn, states_query())}


async def story(world):
    """Return the events of values, oldest first."""
    events, _ = await timeline.page(on(world.conn), timeline.EventFilter())
    return [event for event in reversed(events) if "value" in event["details"]]


async def later(world, seconds):
    """Move all times of the watcher and the lanes into the past, and do the leader's work."""
    times = {
        "rule_values": "since opened_at due_at healthy_at counted_at turn_at",
        "rule_tallies": "at",
        "rule_failures": "at",
        "rule_jobs": "at",
        "rule_sweep": "sampled_at",
        "ready_entries": "ready_at created_at",
    }
    await serve(world)
    async with world.conn.transaction():
        await world.conn.execute("SET LOCAL session_replication_role = replica")
        for table, names in (times | {"rules": "created_at"}).items():
            moved = ", ".join(f"{name} = {name} - interval '{seconds} s'" for name in names.split())
            await world.conn.execute(f"UPDATE awa.{table} SET {moved}")
    await serve(world)


async def fail(world, jobs, outcome="retried", **details):
    return await world.finish(jobs, outcome, **({"error": DOWN, "delay_s": 3600.0} | details))


async def attempt(world, jobs, outcome="retried", **details):
    """Run new jobs once, and let the watcher see that."""
    options = {name: details.pop(name) for name in ("tags", "metadata") if name in details}
    ids = await world.enqueue(jobs, **options)
    claimed = await take(world, jobs)
    if outcome == "completed":
        await world.finish(claimed)
    else:
        await fail(world, claimed, outcome, **details)
    await serve(world)
    return ids


async def opened(world, **spec):
    rule = await create(world, "breaker", spec, kind="k")
    sleepers = await attempt(world, 20)
    assert await states(world) == {None: "open"}
    return rule, sleepers
