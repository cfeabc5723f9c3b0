"""A dynamic schedule keeps the scope of the call that has created it, and its draft's connection."""

import threading
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.core import context
from awa.cron import service as cron
from awa.testing import drain
from tests.batch.kit import new_runner, operate

UNIQUE = {"kind": "report", "unique_opts": {}}


@pytest.fixture(autouse=True)
def own_hooks(monkeypatch):
    monkeypatch.setattr(context, "hooks", [])


@pytest.fixture
def request_of():
    """The thread's current request, whose tenant is the scope."""
    local = threading.local()
    awa.before_enqueue(lambda: vars(local), scope=["tenant"])
    return vars(local)


async def set_for_tenants(client, request_of, **options):
    for name, tenant in (("first", "acme"), ("second", "globex")):
        request_of.update(tenant=tenant, request_id=7)
        await client.set_cron_job(name, "@yearly", {}, **options)
    request_of.clear()


async def contexts(client):
    return [job.context for job in sorted(await client.list_jobs(), key=lambda job: job.id)]


@pytest.mark.parametrize("on_conflict", ["reject", "replace"])
@pytest.mark.parametrize("way", ["tick", "trigger", "backfill"])
async def test_jobs_have_the_scope_and_are_unique_within_it(
    conn, client, request_of, way, on_conflict
):
    unique_opts = {"on_conflict": on_conflict}
    await set_for_tenants(client, request_of, kind="report", unique_opts=unique_opts)
    await conn.execute("UPDATE awa.cron_jobs SET created_at = '2020-01-01Z', recorded_since = NULL")
    request_of["tenant"] = "operator"
    for name in ("first", "second"):
        if way == "trigger":
            await client.trigger_cron_job(name)
        elif way == "backfill":  # the second tick waits for the job of the first
            await client.backfill_cron_job(name, "2021-01-01", "2022-02-01")
    if way == "tick":
        await cron.fire_due(conn, datetime.now(UTC) + timedelta(days=366))
    assert sorted(await contexts(client), key=str) == [{"tenant": "acme"}, {"tenant": "globex"}]
    if way == "backfill":
        history = await client.get_cron_job("first", before="2022-02-01", ticks=2)
        assert [tick["state"] for tick in history["ticks"]] == ["pending", "pending"]


async def test_call_without_a_scope_keeps_the_stored_one(client, request_of):
    await set_for_tenants(client, request_of, **UNIQUE)
    await client.set_cron_job("first", "@monthly", {}, metadata={"by": "olga"}, **UNIQUE)
    job = await client.trigger_cron_job("first")
    assert (job.context, job.metadata["by"]) == ({"tenant": "acme"}, "olga")


async def test_handler_passes_its_scope_to_a_dynamic_schedule_but_not_to_a_declared_one(
    client, request_of
):
    @client.task
    async def subscribe():
        await client.set_cron_job("dynamic", "@yearly", {}, kind="report")
        client.periodic("declared", "@yearly", {}, kind="report")

    request_of["tenant"] = "acme"
    await subscribe.enqueue()
    request_of.clear()
    await drain(client, reraise=True)
    assert (await client.trigger_cron_job("dynamic")).context == {"tenant": "acme"}
    assert "metadata" not in client.schedules["declared"].job.options


async def test_context_without_a_scope_is_dropped_and_refused_for_unique_jobs(client):
    hook = awa.before_enqueue(lambda: {"request_id": 7})
    await client.set_cron_job("plain", "@yearly", {}, kind="report")
    with pytest.raises(awa.ValidationError, match="scope"):
        await client.set_cron_job("unique", "@yearly", {}, **UNIQUE)
    awa.before_enqueue(hook, scope=[])
    await client.set_cron_job("unique", "@yearly", {}, **UNIQUE)
    for name in ("plain", "unique"):
        assert (await client.trigger_cron_job(name)).context == {}


def test_blocking_client_reads_the_scope_in_the_calling_thread(database_url, request_of):
    request_of["tenant"] = "acme"
    with awa.Client(database_url) as client:
        client.set_cron_job("plain", "@yearly", {}, kind="report")
        with client.transaction() as tx:
            client.set_cron_job("joined", "@yearly", {}, kind="report", connection=tx)
        for name in ("plain", "joined"):
            assert client.trigger_cron_job(name).context == {"tenant": "acme"}


async def test_connection_of_a_draft_stores_the_schedule_or_the_call_is_refused(client, connect):
    @client.task
    async def report(): ...

    conn = await connect()
    async with conn.transaction(force_rollback=True):
        draft = report.options(connection=conn).draft()
        with pytest.raises(awa.ValidationError, match="connection"):
            await client.set_cron_job("report", "@daily", draft)
        with pytest.raises(awa.ValidationError, match="connection"):
            client.periodic("report", "@daily", draft)
        await client.set_cron_job("report", "@daily", draft, connection=conn)
    assert await client.list_cron_jobs() == []


async def test_erasure_by_the_context_reports_the_schedule(conn, pool, client, request_of):
    await set_for_tenants(client, request_of, kind="report")
    tenant = {"context_in": [{"path": "tenant", "values": ["acme"]}]}
    done = await operate(conn, await new_runner(conn, pool), "erase", {}, tenant)
    assert done["remains"]["schedule"] == {"count": 1, "names": ["first"]}


async def test_another_tenant_cannot_replace_the_schedule(client, request_of):
    await set_for_tenants(client, request_of, kind="report")
    request_of.update(tenant="globex")
    await client.set_cron_job("second", "@daily", {}, kind="report")

    with pytest.raises(awa.Conflict, match="another scope"):
        await client.set_cron_job("first", "@daily", {}, kind="report")

    await client.trigger_cron_job("first")
    assert await contexts(client) == [{"tenant": "acme"}]
