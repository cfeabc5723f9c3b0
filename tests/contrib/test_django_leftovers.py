"""A job's open cursors and blocks in Django never affect the transaction of another job."""

import asyncio
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from dataclasses import replace

import pytest
from asgiref.sync import sync_to_async
from django.db import Error, connection, connections, transaction

import awa
from awa.contrib import connection_users
from awa.core.support.cleanups import CLEANUPS
from awa.core.tasks.scopes import application_code
from awa.core.tasks.task import Tasks
from awa.testing import eager
from tests.contrib.django_leftovers import (
    execute,
    kept_cursors,
    leave,
    leave_and_fail,
    rows,
    suspended,
    use_kept_cursor,
    write,
)
from tests.fixtures.waiting import eventually

LEFTOVERS = [
    "cursor",
    "driver's cursor",
    "held cursor",
    "block",
    "driver's transaction",
    "statement",
    "statement after close",
    "stream",
]


@pytest.fixture
async def notes(opened, conn, monkeypatch):
    """Give all jobs the same connection. Returns a function that reads the committed rows."""
    if pool := connection.settings_dict["OPTIONS"].get("pool"):
        pool["max_size"] = 1
    else:
        monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", None)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    await conn.execute("DROP TABLE IF EXISTS notes; CREATE TABLE notes (note text)")

    kept_cursors.clear()

    async def read():
        return [note for (note,) in await (await conn.execute("TABLE notes")).fetchall()]

    return read


@pytest.fixture
def plain(client, notes, monkeypatch):
    """A client without Awa's Django app, on Django's default settings."""
    client.tasks = Tasks()
    monkeypatch.setattr(connection_users._Session, "is_managed", False, raising=False)
    monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", 0)
    return client


without_pool = pytest.mark.parametrize("has_pool", ["direct"], indirect=True)


class DjangoTask:
    """Calls a function in one of Django's own tasks, and is enqueued like a task of the client."""

    def __init__(self, function, *, is_async):
        from tests.contrib.django_jobs import async_leftovers, leftovers

        self.task = async_leftovers if is_async else leftovers
        self.name = function.__name__

    async def enqueue(self, args):
        result = await self.task.aenqueue(self.name, args)
        await sync_to_async(connections.close_all)()  # the jobs need the pool's only connection
        return int(result.id)


def register(client, place, function):
    if place.endswith("@task"):
        return DjangoTask(function, is_async=place == "async @task")
    calls = {
        "async": lambda *call: sync_to_async(call[0])(*call[1:]),
        "to_thread": asyncio.to_thread,
        "step": awa.step,
    }

    def plain(args: list[str]) -> None:
        function(*args)

    async def on_loop(args: list[str]) -> None:
        await calls[place](function, *args)

    declare = client.workflow if place == "step" else client.task
    return declare(plain if place == "sync" else on_loop, kind=function.__name__, max_attempts=1)


async def run_in_turn(client, first, args, second):
    await first.enqueue(args)
    job = await second.enqueue([])
    await client.start([("default", 1)], roles=["worker"])
    await client.result(job, 60)


@pytest.mark.parametrize(
    ("place", "what"),
    [("sync", what) for what in LEFTOVERS]
    + [
        (place, what)
        for place in ("async", "to_thread", "step", "@task", "async @task")
        for what in ("cursor", "block", "statement")
    ],
)
@pytest.mark.sample(12)
async def test_job_after_a_failure_keeps_its_writes(client, notes, place, what):
    failing = register(client, place, leave_and_fail)
    await run_in_turn(client, failing, [what], register(client, place, write))
    assert await notes() == ["written"]


@pytest.mark.parametrize(
    ("place", "what"),
    [("sync", what) for what in LEFTOVERS]
    + [("async", "cursor"), ("async", "block"), ("to_thread", "statement"), ("step", "block")],
)
async def test_job_of_a_plain_client_keeps_its_writes(plain, notes, place, what):
    failing = register(plain, place, leave_and_fail)
    await run_in_turn(plain, failing, [what], register(plain, place, write))
    assert await notes() == ["written"]


async def test_abandoned_block_of_a_plain_client_ends_with_its_job(plain, notes, conn):
    has_locks = []

    async def check() -> None:
        locks = await conn.execute("SELECT FROM pg_locks WHERE relation = 'notes'::regclass")
        has_locks.append(locks.rowcount > 0)

    await register(plain, "sync", leave_and_fail).enqueue(["block"])
    job = await plain.task(check).enqueue()
    await plain.start([("default", 1)])
    await plain.result(job)
    assert has_locks == [False]


async def test_own_transaction_of_the_driver_is_not_taken_for_a_leftover(plain, notes):
    def connect():
        execute("SELECT")

    def load():
        with connection.connection.transaction():
            connection.connection.execute("INSERT INTO notes VALUES ('driver')")
            execute("INSERT INTO notes VALUES ('orm')")

    first = register(plain, "sync", connect)
    await run_in_turn(plain, first, [], register(plain, "sync", load))
    assert await notes() == ["driver", "orm"]


async def test_plain_client_keeps_the_connection_and_cursor_of_a_failed_job(plain):
    def export():
        use_kept_cursor()
        leave_and_fail("block")

    second = register(plain, "sync", use_kept_cursor)
    await run_in_turn(plain, register(plain, "sync", export), [], second)
    assert not kept_cursors[0].closed


@without_pool
@pytest.mark.parametrize("place", ["sync", "async", "to_thread", "step"])
async def test_cursor_of_a_successful_job_works_in_the_next_job(client, notes, place):
    def insert():
        with transaction.atomic():
            kept_cursors[0].execute("INSERT INTO notes VALUES ('kept')")

    first = register(client, place, use_kept_cursor)
    await run_in_turn(client, first, [], register(client, place, insert))
    assert await notes() == ["kept"]


@without_pool
async def test_kept_cursor_does_not_write_into_an_abandoned_block(notes):
    await as_other_job(use_kept_cursor)
    await as_other_job(lambda: leave("block"))
    await as_other_job(lambda: kept_cursors[0].execute("INSERT INTO notes VALUES ('kept')"))
    assert await notes() == ["kept"]


@without_pool
@pytest.mark.parametrize("what", ["statement", "stream"])
async def test_job_after_a_success_keeps_its_writes(client, notes, what):
    first = register(client, "sync", leave)
    await run_in_turn(client, first, [what], register(client, "sync", write))
    assert await notes() == ["written"]


def close_generator():
    suspended.pop().close()


@without_pool
@pytest.mark.parametrize(
    ("first", "second"),
    [(leave, close_generator), (leave, write), (leave_and_fail, use_kept_cursor)],
)
async def test_lock_of_an_abandoned_generator_is_released(client, notes, conn, first, second):
    tasks = [register(client, "sync", function) for function in (first, second)]
    await run_in_turn(client, tasks[0], ["lock"], tasks[1])

    async def is_free():
        return (await (await conn.execute("SELECT pg_try_advisory_xact_lock(1)")).fetchone())[0]

    await eventually(is_free)
    with suppress(Error):
        while suspended:
            close_generator()


@pytest.mark.parametrize("place", ["sync", "async"])
async def test_eager_job_ends_only_its_own_blocks(client, notes, place):
    def notify():
        execute("INSERT INTO notes VALUES ('inner')")
        leave("block")

    inner = register(client, place, notify)

    @client.task
    def bill() -> None:
        with transaction.atomic():
            inner.enqueue_sync([])
            execute("INSERT INTO notes VALUES ('outer')")

    with eager(client):
        await asyncio.to_thread(bill.enqueue_sync)
    assert await notes() == ["inner", "outer"]


@pytest.mark.parametrize("snoozes", [False, True])
async def test_open_block_is_rolled_back_with_a_warning(client, notes, caplog, snoozes):
    def export():
        leave("block")
        if snoozes:
            raise awa.Snooze(600)

    await run_in_turn(client, register(client, "sync", export), [], register(client, "sync", write))
    assert await notes() == ["written"]
    job_id = min(job.id for job in await client.list_jobs())
    assert f"was left open by job {job_id}," in caplog.text


async def test_call_that_outlasts_its_timeout_commits_and_harms_no_job(client, notes):
    has_begun, has_timed_out = threading.Event(), threading.Event()

    def slow():
        with transaction.atomic():
            has_begun.set()
            has_timed_out.wait(60)
            execute("INSERT INTO notes VALUES ('late')")
        leave("block")

    @client.task(max_attempts=1)
    async def export(args: list[str]) -> None:
        call = asyncio.ensure_future(asyncio.to_thread(slow))
        await eventually(has_begun.is_set)
        await asyncio.wait_for(call, 0)

    @client.on("failed")
    async def go_on(event):
        has_timed_out.set()

    await run_in_turn(client, export, [], register(client, "to_thread", write))
    assert await notes() == ["late", "written"]


def as_other_job(function):
    async def run():
        with application_code():
            await asyncio.to_thread(function)

    return asyncio.create_task(run(), context=Context())


@pytest.mark.parametrize("what", ["cursor", "block"])
async def test_job_that_is_still_running_harms_no_job_in_a_shared_thread(notes, what):
    with application_code():
        await asyncio.to_thread(leave, what)
        await as_other_job(write)
    assert await notes() == ["written"]


async def test_block_that_was_rolled_back_does_not_pretend_to_commit(notes):
    with application_code():
        await asyncio.to_thread(leave, "block")
        await as_other_job(lambda: execute("SELECT"))
        with pytest.raises(transaction.TransactionManagementError, match="rolled back"):
            await asyncio.to_thread(list, suspended.pop())


async def test_transaction_around_a_job_survives_its_leftovers(notes):
    def run():
        with application_code(), transaction.atomic():
            execute("INSERT INTO notes VALUES ('outer')")
            with application_code():
                with suppress(ValueError), transaction.atomic():
                    leave_and_fail("cursor")
                leave("block")
            suspended.clear()

    await asyncio.to_thread(run)
    assert await notes() == ["outer"]


@pytest.mark.parametrize("place", ["sync", "async"])
async def test_ordinary_failures_keep_their_connection(client, notes, place):
    sessions = []

    def note_session():
        connection.ensure_connection()
        sessions.append(connection.connection.info.backend_pid)

    def divide():
        note_session()
        with transaction.atomic():
            iterator = rows(connection.chunked_cursor)
            next(iterator)
            execute("SELECT 1 / 0")

    await run_in_turn(
        client, register(client, place, divide), [], register(client, place, note_session)
    )
    assert sessions[0] == sessions[1]


@pytest.mark.slow
async def test_job_in_the_process_pool_keeps_its_writes(client, notes, tmp_path, monkeypatch):
    databases = {"default": connection.settings_dict}
    (tmp_path / "pool_settings.py").write_text(f"DATABASES = {databases!r}")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "pool_settings")
    client.settings = replace(client.settings, process_pool_size=1)
    failing = client.task(leave_and_fail, executor="process", max_attempts=1)
    healthy = client.task(write, executor="process", max_attempts=1)
    await client.start([("default", 1)], roles=["worker"])
    for what in ("cursor", "block"):
        await client.wait_job((await failing.enqueue(what)).id)
        await client.result(await healthy.enqueue(), 60)
    assert await notes() == ["written"] * 2


PLAIN_APP = """
import awa, django
from django.conf import settings
from tests.contrib import django_leftovers

settings.configure(DATABASES={databases!r})
django.setup()
django_leftovers.execute("SELECT")  # connects before Awa has wrapped Django
client = awa.AsyncClient({url!r})

@client.task(kind="call", max_attempts=1, **{options!r})
def call(name: str, args: list[str]) -> int | None:
    return getattr(django_leftovers, name)(*args)
"""


@pytest.mark.slow
@without_pool
@pytest.mark.parametrize("options", [{}, {"executor": "process"}], ids=["thread", "process"])
async def test_plain_worker_finds_django(plain, notes, database_url, tmp_path, options):
    databases = {"default": connection.settings_dict}
    source = PLAIN_APP.format(databases=databases, url=database_url, options=options)
    (tmp_path / "plain_app.py").write_text(source)

    def enqueue(name, *args):
        return plain.insert({"name": name, "args": list(args)}, kind="call", max_attempts=1)

    first = await enqueue("use_kept_cursor")
    for what in ("cursor", "block", "statement"):
        await enqueue("leave_and_fail", what)
        last = await enqueue("use_kept_cursor")
        await enqueue("write")
    command = ["-m", "awa", "worker", "run", "plain_app:client", "--burst", "--queue", "default=1"]
    path = os.pathsep.join([str(tmp_path), *sys.path])
    worker = await asyncio.create_subprocess_exec(
        sys.executable, *command, env=os.environ | {"PYTHONPATH": path}
    )
    assert await worker.wait() == 0
    assert await notes() == ["written"] * 3
    assert await plain.result(first) == await plain.result(last)


async def test_cleanup_that_queries_gives_its_connection_back(opened):
    CLEANUPS.start(lambda: execute("SELECT"))
    await eventually(lambda: opened and opened[0].connection is None)
