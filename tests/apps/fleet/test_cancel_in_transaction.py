"""A fleet cancels a job on the program's connection, if that leads to the job's database."""

import psycopg
import pytest

import awa
from tests.apps.fleet.conftest import CITUS
from tests.fixtures.two_databases import TwoDatabases


async def test_job_is_cancelled_in_the_transaction_of_its_database(two: TwoDatabases) -> None:
    job_id = two.enqueue("us")
    async with awa.Fleet() as fleet:
        async with fleet.transaction(database="us") as transaction:
            own = await transaction.insert({}, kind="remind")
            for job in (job_id, own):
                assert (await fleet.cancel(job, connection=transaction)).state == "cancelled"
            with pytest.raises(awa.NotFound):
                await fleet.cancel(own.id + 100, connection=transaction)
            with pytest.raises(awa.ValidationError, match="database"):
                await fleet.cancel(job_id, connection=transaction, database="us")
            assert (await fleet.get_job(job_id)).state == "available"
        assert (await fleet.get_job(job_id)).state == "cancelled"


async def test_key_is_looked_up_in_the_database_of_the_connection(two: TwoDatabases) -> None:
    async with awa.Fleet() as fleet:
        for name in ("eu", "us"):
            job = await fleet.insert({}, kind="remind", unique_opts={"key": "7"}, database=name)
            async with fleet.transaction(database=name) as transaction:
                cancelled = await fleet.cancel_by_unique_key(key="7", connection=transaction)
            assert cancelled.id == job.id


async def test_connection_to_another_database_is_refused(two: TwoDatabases) -> None:
    """Both databases have a job 1, from before they joined the fleet."""
    async with awa.Fleet() as fleet, await psycopg.AsyncConnection.connect(two.urls["eu"]) as conn:
        for job in (two.enqueue("us"), await fleet["us"].get_job(1)):
            with pytest.raises(awa.Conflict) as refused:
                await fleet.cancel(job, connection=conn)
            assert refused.value.details == {"belongs_to": "us"}
        await fleet.cancel(await fleet["eu"].get_job(1), connection=conn)
    assert two.counts("jobs WHERE state = 'cancelled'") == [1, 0]


async def test_coordinator_is_refused(two: TwoDatabases, empty_database_url: str) -> None:
    async with (
        awa.Fleet() as fleet,
        await psycopg.AsyncConnection.connect(empty_database_url) as conn,
    ):
        await conn.execute(CITUS.format(0))
        with pytest.raises(awa.Conflict, match="coordinator"):
            await fleet.cancel(two.enqueue("us"), connection=conn)
        with pytest.raises(awa.Conflict, match="coordinator"):
            await fleet.cancel_by_unique_key(key="7", connection=conn)
