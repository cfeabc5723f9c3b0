"""No way of enqueueing silently drops an option of a draft."""

import inspect
from contextlib import nullcontext
from datetime import UTC, datetime

import asyncpg
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

import awa
from awa import bridge
from awa.core.options import JOB_OPTIONS
from awa.testing import drain, eager

REFUSAL = "a draft of note"


def note(number: int = 0) -> None: ...


async def in_transaction(client, insert):
    async with client.transaction() as tx:
        await insert(tx)


async def as_follow_up(client, task, draft):
    @client.task(queue="parents")
    async def parent(job: awa.Job) -> None:
        job.follow_up(draft)

    await parent.enqueue()
    await drain(client, "parents", reraise=True)


async def as_schedule(client, task, draft):
    await client.set_cron_job("daily", "0 9 * * *", draft)
    await client.trigger_cron_job("daily")


WITHOUT_CONNECTION = {
    "insert": lambda client, task, draft: client.insert(args=draft),
    "nested": lambda client, task, draft: client.insert(awa.Draft(draft)),
    "insert_many": lambda client, task, draft: client.insert_many(iter([draft])),
    "enqueue_many": lambda client, task, draft: task.enqueue_many([draft]),
}
WAYS = WITHOUT_CONNECTION | {
    "transaction": lambda client, task, draft: in_transaction(client, lambda tx: tx.insert(draft)),
    "bridge": lambda client, task, draft: in_transaction(
        client, lambda tx: bridge.insert_many_jobs(tx.connection, [draft])
    ),
    "follow_up": as_follow_up,
    "schedule": as_schedule,
}
# For each option: a value, and a text that is only in the database if the option was stored.
SAMPLES = {
    "kind": ("other_kind", "other_kind"),
    "queue": ("other_queue", "other_queue"),
    "priority": (4, '"priority": 4'),
    "run_at": (datetime(2999, 6, 1, tzinfo=UTC), '"run_at": "2999'),
    "delay": (3600, '"state": "scheduled"'),
    "expires": (86_400, "_awa_expires"),
    "timeout": (4321, "4321"),
    "max_attempts": (77, '"max_attempts": 77'),
    "tags": (["a_tag"], "a_tag"),
    "metadata": ({"a_name": 1}, "a_name"),
    "ordering_key": ("an_order", '"enqueue_shard": '),
    "unique_opts": ({"key": "once"}, '"unique_key": "'),
    "concurrency_key": ("a_tenant", "a_tenant"),
    "concurrency_limit": (77, '"permit": 2'),
    "sequential": (True, "_awa_sequential"),
    "key": ("a_key", None),
    "database": ("eu", None),
}
# The connection has its own tests, and `step` names a call in a workflow instead of its job.
OPTIONS = sorted(
    {*inspect.signature(awa.FunctionTask.options).parameters, *JOB_OPTIONS}
    - {"self", "options", "connection", "step"}
)
REFUSED = {"schedule": {"run_at", "delay"}}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("option", OPTIONS)
async def test_option_is_stored_or_refused(client, conn, way, option):
    task = client.task(note)
    value, text = SAMPLES[option]
    needs = {"concurrency_key": "k"} if option in ("concurrency_limit", "sequential") else {}

    async def enqueue():
        await WAYS[way](client, task, task.options(**{option: value}, **needs).draft())

    if text is None or option in REFUSED.get(way, ()):
        with pytest.raises(awa.ValidationError):
            await enqueue()
        return
    if option == "ordering_key":  # it only chooses the shard
        await client.set_enqueue_shards("default", 64)
        direct = await client.get_job(await client.insert({}, kind="direct", ordering_key=value))
        text += str(direct.enqueue_shard)
    if option == "concurrency_limit":  # the default limit has no second permit
        await client.insert({}, kind="direct", **needs)
    await enqueue()
    cursor = await conn.execute(
        """SELECT to_jsonb(found)::text FROM (
               SELECT job.*, stored.unique_key, stored.concurrency_key, admission.place AS permit
                 FROM awa.jobs job JOIN awa.stored_jobs stored USING (id)
                 LEFT JOIN awa.concurrency_admissions admission ON admission.job_id = job.id
                WHERE job.kind IN ('note', 'other_kind')) found"""
    )
    assert text in str(await cursor.fetchall())


@pytest.mark.parametrize("way", WAYS)
async def test_connection_is_used_or_the_call_is_refused(client, conn, way):
    task = client.task(note)
    refusal = pytest.raises(awa.ValidationError, match=REFUSAL)
    async with conn.transaction(force_rollback=True):
        with nullcontext() if way in WITHOUT_CONNECTION else refusal:
            await WAYS[way](client, task, task.options(connection=conn).draft())
    assert await client.list_jobs(kind="note") == []


async def test_cancellation_needs_the_connection_of_its_draft(client, conn):
    task = client.task(note, unique_opts={})
    job = await task.enqueue()
    async with conn.transaction(force_rollback=True):
        draft = task.options(connection=conn).draft()
        with pytest.raises(awa.ValidationError, match=REFUSAL):
            await client.cancel_by_unique_key(draft)
        await client.cancel_by_unique_key(draft, connection=conn)
    assert (await client.get_job(job)).state == "available"


async def test_transaction_and_its_connection_are_the_same(client):
    task = client.task(note)
    async with client.transaction() as tx:
        drafts = [task.options(connection=tx).draft(), task.options(connection=tx.connection)]
        await client.insert_many(drafts, queue="mail")
        await tx.insert_many(drafts, queue="mail")
        await bridge.insert_many_jobs(tx.connection, drafts, queue="mail")
        assert await client.list_jobs() == []
    assert len(await client.list_jobs(queue="mail")) == 6


def test_blocking_calls_use_the_connection(database_url):
    with awa.Client(database_url) as client:
        task = client.task(note)
        with psycopg.connect(database_url) as conn, client.transaction() as tx:
            for connection in (conn, tx):
                draft = task.options(connection=connection).draft()
                client.insert(draft)
                client.insert_many(jobs=[draft])
                task.enqueue_many_sync([draft])
            tx.insert(draft)
            with eager(client.aio):
                assert client.insert(draft).state == "completed"
            assert client.list_jobs() == []
        assert len(client.list_jobs()) == 7


async def test_unusable_connection_is_refused(client, conn, database_url):
    task = client.task(note)
    async with client.transaction() as ended:
        pass
    closed = await psycopg.AsyncConnection.connect(database_url)
    await closed.close()
    place = conninfo_to_dict(database_url)
    place["database"] = place.pop("dbname")
    async with asyncpg.create_pool(**place, min_size=1) as pool, pool.acquire() as released:
        pass
    with psycopg.connect(database_url) as blocking:
        for connection in (ended, closed, released, blocking, "a text"):
            with pytest.raises((awa.AwaError, asyncpg.InterfaceError)):
                await task.enqueue_many([task.options(connection=connection).draft()])
    async with conn.transaction(), client.transaction() as tx:
        draft = task.options(connection=conn).draft()
        with pytest.raises(awa.ValidationError, match=REFUSAL):
            task.enqueue_many_sync([draft])
        for other in (task.draft(), task.options(connection=tx).draft()):
            with pytest.raises(awa.ValidationError, match=REFUSAL):
                await client.insert_many([draft, other])
    assert await client.list_jobs() == []


def test_draft_is_refused_after_its_transaction(database_url):
    engine = create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(database_url))
    with awa.Client(database_url) as client, psycopg.connect(database_url) as conn:
        task = client.task(note)
        with Session(engine) as session, session.begin(), conn.transaction():
            drafts = [task.options(connection=given).draft() for given in (session, conn)]
            for draft in drafts:
                client.insert(draft)
            assert client.list_jobs() == []
        for draft in drafts:
            with pytest.raises(awa.ValidationError, match="has ended"):
                client.insert(draft)
        assert len(client.list_jobs()) == 2
    engine.dispose()


async def test_idle_connection_of_a_draft_is_used(client, second_url):
    place = conninfo_to_dict(second_url)
    place["database"] = place.pop("dbname")
    async with asyncpg.create_pool(**place, min_size=1) as pool, pool.acquire() as idle:
        draft = client.task(note).options(connection=idle).draft()
        await client.insert(draft)
        await client.insert_many([draft, draft])
        assert not idle.is_in_transaction()
        assert await idle.fetchval("SELECT count(*) FROM awa.jobs") == 3
    assert await client.list_jobs() == []
