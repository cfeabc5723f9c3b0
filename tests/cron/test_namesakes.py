"""A worker doesn't replace the schedule of an unrelated worker that has the same name."""

from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

import awa
from awa.apps.worker.runtime import Worker
from awa.core.engine.working import runtimes
from awa.cron import declarations


@pytest.fixture
async def program(database_url):
    """Return a client whose schedule `cleanup` enqueues its only task."""
    async with AsyncExitStack() as stack:

        def create(kind, *, app="default", scheduled=None, when="@yearly", **options):
            client = awa.AsyncClient(database_url, app=app)
            stack.push_async_callback(client.close)
            client.task(dict, kind=kind, **options)(print)
            client.periodic("cleanup", when, {}, kind=scheduled or kind)
            return client

        yield create


async def start(client, queue):
    await client.start([queue], roles=["worker"])
    return client


async def kinds_by_schedule(client):
    return {row["name"]: row["kind"] for row in await client.list_cron_jobs()}


async def test_unrelated_worker_is_refused_until_it_names_its_application(program, conn):
    shop = await start(program("delete_carts"), "shop")
    with pytest.raises(awa.Conflict, match="'cleanup'") as refusal:
        await start(program("delete_spam"), "blog")
    assert "app=" in str(refusal.value)
    for table in ("runtimes", "cron_declarations"):
        assert await (await conn.execute(f"SELECT count(*) FROM awa.{table}")).fetchone() == (1,)

    await start(program("delete_spam", app="blog"), "blog")
    expected = {"cleanup": "delete_carts", "cleanup@blog": "delete_spam"}
    assert await kinds_by_schedule(shop) == expected


async def test_second_of_two_workers_that_start_at_once_is_refused(program, monkeypatch):
    shop, blog = program("delete_carts"), program("delete_spam")
    register = Worker.start

    async def register_after_the_shop(worker):
        monkeypatch.setattr(Worker, "start", register)
        await start(shop, "shop")
        await register(worker)

    monkeypatch.setattr(Worker, "start", register_after_the_shop)
    with pytest.raises(awa.Conflict, match="'cleanup'"):
        await start(blog, "blog")
    assert await kinds_by_schedule(shop) == {"cleanup": "delete_carts"}


@pytest.mark.parametrize(
    ("old", "new", "queue"),
    [
        pytest.param({}, {}, "old", id="same queue"),
        pytest.param({}, {"aliases": ["old"]}, "new", id="alias"),
        pytest.param({"app": "shop"}, {"app": "shop"}, "new", id="same app"),
        pytest.param(
            {"scheduled": "third"}, {"scheduled": "third"}, "new", id="same scheduled kind"
        ),
    ],
)
async def test_new_version_starts_beside_the_old_one(program, old, new, queue):
    await start(program("old", **old), "old")
    client = await start(program("new", when="@monthly", **new), queue)
    assert await kinds_by_schedule(client) == {"cleanup": new.get("scheduled", "new")}


@pytest.mark.parametrize(
    "change", ["heartbeat_at = now() - interval '1 minute'", "stopping = true", "state = 'dead'"]
)
async def test_worker_that_has_crashed_or_is_stopping_blocks_nobody(program, conn, change):
    schedules = program("old").schedules.values()
    entries = await declarations.declare(conn, "default", schedules)
    await runtimes.register(
        conn, uuid4(), ["worker"], {"old": 1}, app="default", schedules=entries, kinds=["old"]
    )
    client = program("new")
    with pytest.raises(awa.Conflict):
        await start(client, "new")
    await conn.execute(f"UPDATE awa.runtimes SET {change}")
    await start(client, "new")
    assert await kinds_by_schedule(client) == {"cleanup": "new"}
