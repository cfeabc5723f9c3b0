"""A streamed result of a failed job doesn't abort the next transaction on its connection."""

import psycopg
import psycopg2
import pytest
from flask import Flask
from sqlalchemy import create_engine, func, select, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import scoped_session, sessionmaker

NUMBERS = func.generate_series(1, 100)
WRITE = text("SELECT awa.enqueue(kind => 'receipt', args => '{}', queue => 'mail')")


async def count_receipts(client, export, bill):
    await client.task(export, max_attempts=1).enqueue()
    job = await client.task(bill, max_attempts=1).enqueue()
    await client.start([("default", 1)], roles=["worker"])
    await client.result(job, 60)
    return len(await client.list_jobs(queue="mail"))


@pytest.mark.parametrize("driver", [psycopg, psycopg2])
@pytest.mark.parametrize("recipe", ["middleware", "flask"])
async def test_job_after_a_failed_export_keeps_its_writes(client, database_url, driver, recipe):
    engine = create_engine(
        f"postgresql+{driver.__name__}://", creator=lambda: driver.connect(database_url)
    )
    session = scoped_session(sessionmaker(engine))
    app = Flask(__name__)
    app.teardown_appcontext(lambda _: session.remove())
    suspended = []

    def end_session(job, call_next):
        try:
            return call_next(job)
        finally:
            session.remove()

    def in_app_context(job, call_next):
        with app.app_context():
            return call_next(job)

    def export() -> None:
        suspended.append(iter(session.query(NUMBERS).yield_per(2)))
        raise ValueError(next(suspended[0]))

    def bill() -> None:
        session.execute(WRITE)
        suspended.pop().close()
        session.commit()

    client.middleware(in_app_context if recipe == "flask" else end_session)
    try:
        assert await count_receipts(client, export, bill) == 1
    finally:
        engine.dispose()


async def test_async_job_after_a_failed_export_keeps_its_writes(client, database_url):
    engine = create_async_engine(
        "postgresql+psycopg://", async_creator=lambda: psycopg.AsyncConnection.connect(database_url)
    )
    results = []

    async def export() -> None:
        async with engine.begin() as connection:
            results.append(await connection.stream(select(NUMBERS)))
            raise ValueError(await results[0].fetchone())

    async def bill() -> None:
        async with engine.begin() as connection:
            await connection.execute(WRITE)
            await results.pop().close()

    try:
        assert await count_receipts(client, export, bill) == 1
    finally:
        await engine.dispose()
