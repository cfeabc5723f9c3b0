"""A cancellation on the program's connection is interrupted at each of its steps.

It raises what an enqueue raises, changes its job wholly or not at all, and ends a transaction that
it has begun.
"""

import asyncio
from contextlib import asynccontextmanager, contextmanager, suppress
from itertools import count
from unittest.mock import Mock

import asyncpg
import psycopg
import psycopg2
import pytest
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

import awa
from awa import bridge
from awa.bridge import shielding
from awa.bridge.recognise import find_adapter
from tests.bridge.libraries import ASYNC, BLOCKING, Blocked, Opened, alchemy_url
from tests.contrib import django_site
from tests.fixtures.waiting import eventually

OTHERS = "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
CLIENTS = f"{OTHERS} AND backend_type = 'client backend'"
IS_WHOLE = """
SELECT (state = 'cancelled') = EXISTS (SELECT FROM awa.job_changes WHERE job_id = id)
  FROM awa.jobs WHERE id = %s
"""


@asynccontextmanager
async def psycopg_alone(url):
    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
        yield Opened(conn, conn.execute, None, None)


@asynccontextmanager
async def asyncpg_alone(url):
    conn = await asyncpg.connect(url)
    yield Opened(conn, conn.execute, None, None)
    await conn.close()


def session_alone(driver):
    @asynccontextmanager
    async def open_one(url):
        engine = create_async_engine(alchemy_url(url, driver), isolation_level="AUTOCOMMIT")
        async with AsyncSession(engine) as session:
            yield Opened(session, None, None, None)
        await engine.dispose()

    return open_one


@contextmanager
def blocking_psycopg_alone(url):
    with psycopg.connect(url, autocommit=True) as conn:
        yield Blocked(conn, conn.execute, None, None)


@contextmanager
def psycopg2_alone(url):
    conn = psycopg2.connect(url)
    conn.autocommit = True
    yield Blocked(conn, None, None, None)
    conn.close()


@contextmanager
def connection_alone(url):
    engine = create_engine(alchemy_url(url, "psycopg"), isolation_level="AUTOCOMMIT")
    with engine.connect() as conn:
        yield Blocked(conn, None, None, None)
    engine.dispose()


@contextmanager
def django_alone(url):
    with django_site.on_database(url) as connection:
        yield Blocked(connection, None, None, None)


ASYNC_LIBRARIES = {
    **{name: ASYNC[name] for name in ("psycopg", "asyncpg")},
    **{name: ASYNC[name] for name in ("AsyncSession psycopg", "AsyncConnection asyncpg")},
    "psycopg autocommit": psycopg_alone,
    "asyncpg autocommit": asyncpg_alone,
    "AsyncSession psycopg autocommit": session_alone("psycopg"),
    "AsyncSession asyncpg autocommit": session_alone("asyncpg"),
}
BLOCKING_LIBRARIES = {
    **{name: BLOCKING[name] for name in ("psycopg", "psycopg2", "Session psycopg2", "Django")},
    "psycopg autocommit": blocking_psycopg_alone,
    "psycopg2 autocommit": psycopg2_alone,
    "Connection autocommit": connection_alone,
    "Django autocommit": django_alone,
}


class Interrupted:
    """Awaits a call, and runs `interrupt` whenever it waits, from its step `first` on."""

    def __init__(self, call, first, interrupt):
        self.call = call
        self.first = first
        self.interrupt = interrupt
        self.times = 0

    def __await__(self):
        resume, value = self.call.send, None
        for step in count():
            try:
                awaited = resume(value)
            except StopIteration as end:
                return end.value
            if step >= self.first:
                self.interrupt(self.times)
                self.times += 1
            try:
                resume, value = self.call.send, (yield awaited)
            except BaseException as error:
                resume, value = self.call.throw, error


@pytest.fixture
def admin(database_url):
    with psycopg.connect(database_url, autocommit=True) as conn:
        yield conn


def enqueue(admin):
    return admin.execute("SELECT awa.enqueue('remind', '{}')").fetchone()[0]


def disconnect(admin):
    admin.execute(f"SELECT pg_terminate_backend(pid, 60000) {CLIENTS}")


async def check(admin, opened, job_id):
    """Check what an interrupted call has left."""
    if opened.commit is None:
        is_open = f"SELECT FROM (SELECT xact_start {CLIENTS}) a WHERE xact_start IS NOT NULL"
        await eventually(lambda: not admin.execute(is_open).rowcount, invariant=True)
    else:
        with suppress(Exception):  # the library may have given up the transaction
            if (committing := opened.commit()) is not None:
                await committing
    assert admin.execute(IS_WHOLE, [job_id]).fetchone() == (True,)


@pytest.mark.parametrize("how", ["cancelled", "cancelled repeatedly", "disconnected"])
@pytest.mark.parametrize("library", ASYNC_LIBRARIES)
async def test_async_call_is_interrupted_at_each_step(admin, database_url, library, how):
    def interrupt(times):
        if how == "disconnected" and times == 0:
            disconnect(admin)
        elif how == "cancelled repeatedly" or times == 0:  # as a cancel scope of anyio does
            asyncio.current_task().cancel()

    async def wait_for(call):
        return await call

    client = awa.AsyncClient(database_url)
    expected = awa.DatabaseError if how == "disconnected" else asyncio.CancelledError
    for step in count():
        job_id = enqueue(admin)
        async with ASYNC_LIBRARIES[library](database_url) as opened:
            await find_adapter(opened.connection).in_transaction()  # connects
            cancelling = client.cancel(job_id, connection=opened.connection, reason="paid")
            call = Interrupted(cancelling, step, interrupt)
            (result,) = await asyncio.gather(wait_for(call), return_exceptions=True)
            if call.times == 0:
                break
            # The server may have sent its last response before it was disconnected.
            is_done = how == "disconnected" and isinstance(result, awa.Job)
            assert is_done or isinstance(result, expected), (step, result)
            await check(admin, opened, job_id)
    assert (result.state, step > 3) == ("cancelled", True)


@pytest.mark.parametrize("how", ["before", "after", "disconnected"])
@pytest.mark.parametrize("library", BLOCKING_LIBRARIES)
async def test_blocking_call_is_interrupted_at_each_step(
    admin, database_url, monkeypatch, library, how
):
    class Timeout(BaseException):
        """Raised by a signal's handler, or by gevent."""

    async def interrupted_run(adapter, *args, **options):
        is_due = next(statements) == 0
        if is_due and how == "disconnected":
            disconnect(admin)
        if is_due and how == "before":
            raise Timeout
        result = await run(adapter, *args, **options)
        if is_due and how == "after":
            raise Timeout
        return result

    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    client = awa.Client(database_url)
    for step in count():
        job_id = enqueue(admin)
        statements = count(-step)
        with BLOCKING_LIBRARIES[library](database_url) as opened, monkeypatch.context() as patch:
            adapter_class = type(find_adapter(opened.connection))
            run = adapter_class.run
            patch.setattr(adapter_class, "run", interrupted_run)
            job = None
            with suppress(awa.DatabaseError if how == "disconnected" else Timeout):
                job = client.cancel(job_id, connection=opened.connection, reason="paid")
            await check(admin, opened, job_id)
        if job is not None:
            break
    assert (next(statements), step > 3) == (0, True)


@pytest.mark.parametrize("library", ["Session psycopg", "Django"])
def test_error_of_a_closed_socket_is_not_its_own_cause(database_url, monkeypatch, library):
    """It has no SQLSTATE, so the search for one among its causes would never end."""
    with BLOCKING[library](database_url) as opened:
        opened.execute("SELECT 1")
        monkeypatch.setattr(psycopg.Cursor, "execute", Mock(side_effect=psycopg.OperationalError))
        with pytest.raises(awa.DatabaseError) as raised:
            bridge.insert_job_sync(opened.connection, {}, kind="remind")
        monkeypatch.undo()
        opened.rollback()
    assert raised.value.__cause__.__cause__ is None


async def test_cancellation_does_not_wait_long_for_a_silent_server(monkeypatch):
    @asynccontextmanager
    async def silent():
        has_sent.set()
        await asyncio.Event().wait()
        yield

    async def call():
        async with shielding.shielded(silent()):
            pytest.fail("the transaction hasn't begun")

    monkeypatch.setattr(shielding, "DELAY_MAX_S", 0.01)
    has_sent = asyncio.Event()
    calling = asyncio.create_task(call())
    await has_sent.wait()
    calling.cancel()
    with pytest.raises(asyncio.CancelledError):
        await calling
