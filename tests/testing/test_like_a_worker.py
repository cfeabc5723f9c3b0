"""Under every test helper, a handler gets what a worker would give it."""

from contextvars import ContextVar
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.testing import (
    copy_client,
    drain,
    drain_sync,
    eager,
    run_job,
    run_job_sync,
    use_database,
    use_database_sync,
)

QUOTA = {"rate_limit": 2, "rate_period_seconds": 3600}

tenant: ContextVar[str | None] = ContextVar("tenant", default=None)


def in_thread() -> str | None:
    return tenant.get()


async def on_loop() -> str | None:
    return tenant.get()


async def embed(number: int, host: str = "a") -> None: ...


async def enqueue(client, jobs, host="a"):
    if client.tasks.get("embed") is None:
        client.task(embed)
    await client.insert_many([{"number": n, "host": host} for n in range(jobs)], kind="embed")


@pytest.mark.parametrize(("kind", "runs"), [("embed", 2), ("embde", 5)])
async def test_drain_obeys_a_declared_quota_across_calls(client, kind, runs):
    client.declare_rule("provider", "limit", QUOTA, {"kind": kind})
    await enqueue(client, 5)
    assert len(await drain(client)) == runs
    assert await drain(client) == []
    assert await drain(client, now=datetime.now(UTC) + timedelta(days=1)) == []


async def test_drain_passes_the_jobs_that_a_quota_keeps_waiting(client):
    client.declare_rule("provider", "limit", QUOTA | {"per": "arg:host"}, {"kind": "embed"})
    await enqueue(client, 1_500, "a")
    await enqueue(client, 3, "b")
    assert [ran.job.args["host"] for ran in await drain(client)] == ["a", "a", "b", "b"]


@pytest.mark.parametrize(
    ("action", "spec"),
    [("limit", {"max_running": 1}), ("fair", {"per": "arg:host"}), ("breaker", {})],
)
async def test_drain_runs_all_jobs_under_a_rule_that_only_takes_turns(client, action, spec):
    client.declare_rule("provider", action, spec, {"kind": "embed"})
    await enqueue(client, 120, "a")
    await enqueue(client, 2, "b")
    assert len(await drain(client)) == 122


async def test_drain_opens_a_declared_breaker(client):
    @client.task(max_attempts=1)
    async def charge() -> None:
        raise ConnectionError("down")

    client.declare_rule("payments", "breaker", {}, {"kind": "charge"})
    await charge.enqueue_many(charge.draft() for _ in range(60))
    assert len(await drain(client)) < 30


async def test_drain_follows_a_changed_declaration(client, database_url):
    client.declare_rule("provider", "limit", QUOTA, {"kind": "embed"})
    await enqueue(client, 5)
    assert len(await drain(client)) == 2
    async with awa.AsyncClient(database_url) as changed:
        changed.task(embed)
        changed.declare_rule("provider", "limit", QUOTA | {"rate_limit": 4}, {"kind": "embed"})
        assert len(await drain(changed)) == 2


async def test_drain_runs_the_jobs_of_a_rule_that_has_ended(client):
    await enqueue(client, 3)
    rule = await client.create_rule("hold", {}, {"kind": "embed"})
    assert await drain(client) == []
    await client.end_rule(rule["id"])
    assert len(await drain(client)) == 3


async def test_copy_of_a_client_has_its_declared_rules(database_url):
    client = awa.AsyncClient()
    client.declare_rule("provider", "limit", QUOTA, {"kind": "embed"})
    async with copy_client(client, database_url) as copy:
        await enqueue(copy, 5)
        assert len(await drain(copy)) == 2


async def test_database_of_a_fleet_has_its_declared_rules(database_url):
    fleet = awa.Fleet({"eu": database_url})
    fleet.declare_rule("provider", "limit", QUOTA, {"kind": "embed"})
    async with use_database(fleet, database_url):
        (member,) = fleet.databases.values()
        await enqueue(member, 5)
        assert len(await drain(member)) == 2


@pytest.mark.parametrize("make", [awa.Client, awa.AsyncClient])
def test_blocking_drain_obeys_a_declared_quota(database_url, make):
    client = make()
    task = client.task(embed)
    client.declare_rule("provider", "limit", QUOTA, {"kind": "embed"})
    with use_database_sync(client, database_url) as blocking:
        blocking.insert_many([task.draft(number) for number in range(5)])
        assert len(drain_sync(blocking)) == 2


@pytest.mark.parametrize("handler", [in_thread, on_loop])
async def test_handler_does_not_see_the_variables_of_the_test(client, handler):
    task = client.task(handler)
    with tenant.set("acme"):
        await task.enqueue()
        results = [*await drain(client), await run_job(client, task.draft())]
        with eager(client) as ran:
            await task.enqueue()
    assert [one.returned for one in results + ran] == [None] * 3


@pytest.mark.parametrize("handler", [in_thread, on_loop])
def test_handler_does_not_see_the_variables_of_a_blocking_test(database_url, handler):
    with awa.Client(database_url) as client, tenant.set("acme"):
        task = client.task(handler)
        task.enqueue_sync()
        results = [*drain_sync(client), run_job_sync(client, task.draft())]
        with eager(client) as ran:
            task.enqueue_sync()
    assert [one.returned for one in results + ran] == [None] * 3


async def test_tenant_reaches_a_handler_through_its_job(client, monkeypatch):
    monkeypatch.setattr("awa.core.context.hooks", [])
    awa.before_enqueue(lambda: {"tenant": tenant.get()}, scope=["tenant"])
    task = client.task(in_thread)

    @client.middleware
    async def restore(job, call_next):
        with tenant.set(job.context["tenant"]):
            return await call_next(job)

    with tenant.set("acme"):
        await task.enqueue()
        results = [await run_job(client, task.draft())]
        with eager(client) as ran:
            await task.enqueue()
    results += await drain(client)
    assert [one.returned for one in results + ran] == ["acme"] * 3
