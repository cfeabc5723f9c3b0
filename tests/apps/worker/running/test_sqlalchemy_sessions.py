"""A session of SQLAlchemy that a job leaves open doesn't reach the next job."""

import asyncio
from contextlib import suppress
from contextvars import ContextVar

import psycopg
import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import awa
from awa.apps.worker.running.event_loop import watch_threads

WRITE = text("SELECT awa.enqueue(kind => :name, args => '{}', queue => 'written')")


@pytest.fixture
def engine(database_url):
    engine = create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(database_url))
    yield engine
    engine.dispose()


@pytest.fixture
def session(engine):
    return scoped_session(sessionmaker(engine))


async def passing_on(job, call_next):
    return await call_next(job)


async def written(client, handler, *names, slots=1):
    """Run a job for each name, one after the other, and return the names that were committed."""
    task = client.task(handler)
    await client.start([("default", slots)], roles=["worker"])
    for name in names:
        await client.wait_job(await task.enqueue(name), timeout=60)
    return {job.kind for job in await client.list_jobs(queue="written")}


@pytest.mark.parametrize("middleware", [None, passing_on])
@pytest.mark.parametrize("place", ["thread", "loop", "to_thread"])
async def test_later_job_commits_only_its_own_rows(client, session, place, middleware):
    def write(name: str) -> None:
        session.execute(WRITE, {"name": name})
        if name == "failed":
            raise awa.TerminalError("the account is closed")
        if name != "forgotten":
            session.commit()

    async def on_loop(name: str) -> None:
        write(name)

    async def to_thread(name: str) -> None:
        await asyncio.to_thread(write, name)

    if middleware:
        client.middleware(middleware)
    watch_threads(asyncio.get_running_loop())
    handler = {"thread": write, "loop": on_loop, "to_thread": to_thread}[place]
    names = await written(client, handler, "failed", "first", "forgotten", "second")
    assert names == {"first", "second"}


@pytest.mark.parametrize("is_async", [True, False])
async def test_middleware_commits_what_the_handler_has_written(client, engine, is_async):
    current = ContextVar("session")

    async def on_loop(job, call_next):
        with Session(engine) as session:
            current.set(session)
            await call_next(job)
            session.commit()

    def in_thread(job, call_next):
        with Session(engine) as session:
            current.set(session)
            call_next(job)
            session.commit()

    def write(name: str) -> None:
        current.get().execute(WRITE, {"name": name})

    client.middleware(on_loop if is_async else in_thread)
    assert await written(client, write, "first", "second") == {"first", "second"}


async def test_error_that_the_job_catches_keeps_its_transaction(client, engine):
    async def write(name: str) -> None:
        with Session(engine) as session:
            await asyncio.to_thread(session.execute, WRITE, {"name": name})
            with suppress(ValueError):
                await asyncio.to_thread(int, name)
            await asyncio.to_thread(session.commit)

    watch_threads(asyncio.get_running_loop())
    assert await written(client, write, "first", "second") == {"first", "second"}


async def test_session_of_the_loop_stays_open_for_a_job_that_still_uses_it(client, session):
    has_read, has_written, may_commit = asyncio.Event(), asyncio.Event(), asyncio.Event()

    @client.task
    async def read() -> None:
        session.execute(text("SELECT 1"))
        has_read.set()
        await has_written.wait()

    @client.task
    async def write() -> None:
        await has_read.wait()
        session.execute(WRITE, {"name": "kept"})
        has_written.set()
        await may_commit.wait()
        session.commit()

    reading, writing = await read.enqueue(), await write.enqueue()
    await client.start([("default", 2)], roles=["worker"])
    await client.result(reading, 60)
    may_commit.set()
    await client.result(writing, 60)
    assert len(await client.list_jobs(queue="written")) == 1


async def test_async_session_returns_its_connection(client, database_url):
    engine = create_async_engine(
        "postgresql+psycopg://", async_creator=lambda: psycopg.AsyncConnection.connect(database_url)
    )
    session = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)

    async def write(name: str) -> None:
        await session.execute(WRITE, {"name": name})

    assert await written(client, write, "forgotten") == set()
    assert engine.pool.checkedout() == 0
    await engine.dispose()
