"""What a job or a step hasn't committed in a session of SQLAlchemy is rolled back at its end."""

import asyncio
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import ContextVar

import psycopg
import pytest
from sqlalchemy import create_engine, select, text
from sqlalchemy.ext.asyncio import (
    AsyncSession,
    async_scoped_session,
    async_sessionmaker,
    create_async_engine,
)
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import awa
from awa.apps.worker.running import sqlalchemy_sessions
from awa.apps.worker.running.event_loop import HandlerExecutor
from awa.core.support.waiting import in_daemon_thread
from tests.fixtures.waiting import eventually

WRITE = text("SELECT awa.enqueue(kind => :name, args => '{}', queue => 'written')")


@pytest.fixture
def engine(database_url):
    engine = create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(database_url))
    yield engine
    engine.dispose()


@pytest.fixture
def session(engine):
    return scoped_session(sessionmaker(engine))


@pytest.fixture
async def async_engine(database_url):
    engine = create_async_engine(
        "postgresql+psycopg://", async_creator=lambda: psycopg.AsyncConnection.connect(database_url)
    )
    yield engine
    await engine.dispose()


async def passing_on(job, call_next):
    return await call_next(job)


async def written(client, handler, *names, slots=1):
    """Run a job for each name, one after the other, and return the names that were committed."""
    task = client.task(handler)
    await client.start([("default", slots)], roles=["worker"])
    for name in names:
        await client.wait_job(await task.enqueue(name), timeout=60)
    return await committed(client)


async def committed(client):
    return {job.kind for job in await client.list_jobs(queue="written")}


async def settled(result):
    return await result if inspect.isawaitable(result) else result


def writer(get_session, place):
    """Return a function that writes its argument, and commits unless it fails or forgets to."""

    def end(session, name):
        if name == "failed":
            raise awa.TerminalError("the account is closed")
        return None if name == "forgotten" else session.commit()

    def thread(name: str) -> None:
        session = get_session()
        session.execute(WRITE, {"name": name})
        end(session, name)

    async def loop(name: str) -> None:
        session = get_session()
        await settled(session.execute(WRITE, {"name": name}))
        await settled(end(session, name))

    async def task(name: str) -> None:
        await asyncio.create_task(loop(name))

    async def to_thread(name: str) -> None:
        await asyncio.to_thread(thread, name)

    async def executor(name: str) -> None:
        await asyncio.get_running_loop().run_in_executor(None, thread, name)

    return {each.__name__: each for each in (thread, loop, task, to_thread, executor)}[place]


@pytest.mark.parametrize("middleware", [None, passing_on])
@pytest.mark.parametrize("unit", ["jobs", "steps"])
@pytest.mark.parametrize(
    ("kind", "place"),
    [
        *(("scoped", place) for place in ("thread", "loop", "to_thread", "executor")),
        *(("plain", place) for place in ("thread", "loop", "task", "to_thread")),
        *((kind, place) for kind in ("async", "async_scoped") for place in ("loop", "task")),
    ],
)
async def test_uncommitted_work_ends_with_its_job_or_step(
    client, engine, async_engine, session, *, kind, place, unit, middleware
):
    sessions = {
        "scoped": session,
        "plain": sessionmaker(engine),
        "async": lambda: AsyncSession(async_engine),
        "async_scoped": async_scoped_session(
            async_sessionmaker(async_engine), asyncio.current_task
        ),
    }
    write = writer(sessions[kind], place)
    names = ["failed", "first", "forgotten", "second"]
    if middleware:
        client.middleware(middleware)
        if unit == "steps":  # it may still commit what a step leaves, and so may a later step
            names.remove("forgotten")

    async def attempt(name: str) -> None:
        with suppress(awa.TerminalError):
            await awa.step(write, name)

    async def flow() -> None:
        await awa.gather(attempt(name) for name in names)
        await attempt("forgotten")

    if unit == "jobs":
        task = client.task(write, max_attempts=1)
        jobs = [await task.enqueue(name) for name in (*names, "forgotten")]
    else:
        jobs = [await client.workflow(flow, max_attempts=1).enqueue()]
    if place == "to_thread":  # as in `awa worker run`
        asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    await client.start([("default", 2)], roles=["worker"])
    for job in jobs:
        await client.wait_job(job, timeout=60)
    assert await committed(client) == {"first", "second"}
    assert (engine.pool.checkedout(), async_engine.pool.checkedout()) == (0, 0)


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


async def test_failed_job_is_rolled_back_while_a_neighbour_waits(client, session):
    is_waiting, may_write = asyncio.Event(), asyncio.Event()

    @client.task
    async def wait() -> None:
        session.execute(text("SELECT 1"))
        is_waiting.set()
        await may_write.wait()
        session.execute(WRITE, {"name": "kept"})
        session.commit()

    waiting = await wait.enqueue()
    failing = client.task(writer(session, "loop"))
    await client.start([("default", 2)], roles=["worker"])
    await is_waiting.wait()
    await client.wait_job(await failing.enqueue("failed"), timeout=60)
    may_write.set()
    await client.result(waiting, 60)
    assert await committed(client) == {"kept"}


@pytest.mark.parametrize("action", ["execute", "commit", "connection", "rollback", "remove"])
async def test_job_fails_instead_of_committing_or_losing_other_work(client, session, action):
    has_written, may_commit = asyncio.Event(), asyncio.Event()

    @client.task(max_attempts=1)
    async def write() -> None:
        session.execute(WRITE, {"name": "slow"})
        has_written.set()
        await may_commit.wait()
        session.commit()

    @client.task(max_attempts=1)
    async def intrude() -> None:
        await has_written.wait()
        if action in {"execute", "connection"}:
            target = session if action == "execute" else session.connection()
            target.execute(WRITE, {"name": "intruder"})
        else:
            getattr(session, action)()

    jobs = [await intrude.enqueue(), await write.enqueue()]
    await client.start([("default", 2)], roles=["worker"])
    intruder = await client.wait_job(jobs[0], timeout=60)
    assert await committed(client) == set()
    may_commit.set()
    slow = await client.wait_job(jobs[1], timeout=60)
    failed, completed = (slow, intruder) if action in {"rollback", "remove"} else (intruder, slow)
    assert (failed.errors[-1]["kind"], completed.state) == ("Conflict", "completed")
    assert await committed(client) == ({"slow"} if completed is slow else set())


async def test_job_waits_for_the_end_of_the_job_that_has_used_its_thread(client, session):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    has_written, has_begun = asyncio.Event(), threading.Event()
    write = writer(session, "thread")

    @client.task
    async def forget() -> None:
        await asyncio.to_thread(write, "forgotten")
        has_written.set()
        await eventually(has_begun.is_set)

    @client.task(max_attempts=1)
    async def follow() -> None:
        await has_written.wait()
        await asyncio.to_thread(lambda: has_begun.set() or write("kept"))

    await forget.enqueue()
    await client.start([("default", 2)], roles=["worker"])
    await client.result(await follow.enqueue(), 60)
    assert await committed(client) == {"kept"}


async def test_call_finishes_the_rollback_of_an_ended_job_in_its_thread(
    client, session, monkeypatch
):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    has_ended, may_roll_back = asyncio.Event(), asyncio.Event()
    write = writer(session, "thread")

    async def in_slow_thread(function, *args):
        has_ended.set()
        await may_roll_back.wait()
        await in_daemon_thread(function, *args)

    @client.task
    async def forget() -> None:
        await asyncio.to_thread(write, "forgotten")

    @client.task(max_attempts=1)
    async def follow() -> None:
        await has_ended.wait()
        try:
            await asyncio.to_thread(lambda: session.begin() and write("kept"))
        finally:
            may_roll_back.set()

    monkeypatch.setattr(sqlalchemy_sessions, "in_daemon_thread", in_slow_thread)
    await forget.enqueue()
    await client.start([("default", 2)], roles=["worker"])
    await client.result(await follow.enqueue(), 60)
    assert await committed(client) == {"kept"}


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize("outliving", ["task", "thread"])
async def test_code_that_outlives_its_job_keeps_its_transaction_until_it_ends(
    client, engine, outliving, commits
):
    has_written, may_end, background = threading.Event(), threading.Event(), []
    session = Session(engine)

    def thread() -> None:
        session.execute(WRITE, {"name": "late"})
        has_written.set()
        may_end.wait(60)
        if commits:
            session.commit()

    async def task() -> None:
        await asyncio.to_thread(session.execute, WRITE, {"name": "late"})
        has_written.set()
        await eventually(may_end.is_set)
        if commits:
            await asyncio.to_thread(session.commit)

    async def start(name: str) -> None:
        loop = asyncio.get_running_loop()
        is_task = outliving == "task"
        background.append(
            loop.create_task(task()) if is_task else loop.run_in_executor(None, thread)
        )
        await eventually(has_written.is_set)

    assert await written(client, start, "job") == set()
    may_end.set()
    await background[0]
    await eventually(lambda: engine.pool.checkedout() == 0)
    assert await committed(client) == ({"late"} if commits else set())


@pytest.mark.parametrize("begins", ["before", "during"])
async def test_application_keeps_its_work_in_a_session_that_a_job_has_read(client, session, begins):
    has_read, may_end = asyncio.Event(), asyncio.Event()

    @client.task(max_attempts=1)
    async def read() -> None:
        session.execute(select(1))
        has_read.set()
        await may_end.wait()

    if begins == "before":
        session.execute(WRITE, {"name": "request"})
    job = await read.enqueue()
    await client.start(["default"], roles=["worker"])
    await has_read.wait()
    if begins == "during":
        session.execute(WRITE, {"name": "request"})
    may_end.set()
    await client.result(job, 60)
    session.commit()
    assert await committed(client) == {"request"}


async def test_job_is_rolled_back_in_a_transaction_that_the_import_has_left(client, session):
    session.execute(select(1))
    assert await written(client, writer(session, "loop"), "failed", "first") == {"first"}


@pytest.mark.parametrize("is_async", [True, False])
async def test_middleware_commits_what_the_steps_have_written(client, engine, is_async):
    current = ContextVar("session")

    @client.middleware
    async def commit(job, call_next):
        with Session(engine) as session:
            current.set(session)
            result = await call_next(job)
            session.commit()
            return result

    def write(name: str) -> None:
        current.get().execute(WRITE, {"name": name})

    async def write_on_loop(name: str) -> None:
        write(name)

    @client.workflow(max_attempts=1)
    async def flow() -> None:
        for name in "first", "second":
            await awa.step(write_on_loop if is_async else write, name)

    await client.start(["default"], roles=["worker"])
    await client.result(await flow.enqueue(), 60)
    assert await committed(client) == {"first", "second"}
