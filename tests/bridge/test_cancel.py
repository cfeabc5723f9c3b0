"""A cancellation is committed or rolled back with the program's own rows, with each library."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import asyncpg
import psycopg
import psycopg2
import pytest
from sqlalchemy import create_engine, text

import awa
from awa import bridge
from awa.jobs import change
from awa.testing import eager
from tests.bridge.libraries import ASYNC, BLOCKING, Opened, alchemy_url
from tests.contrib import django_site
from tests.fixtures.engine import World

AWKWARD = 'it\'s "100%" \\ ünï $1 %(x)s :name ? {}'


@dataclass
class Program:
    """An application with an open transaction. It awaits every call, whatever its library."""

    opened: Any
    client: Any

    async def call(self, function: Any, *args: Any, **named: Any) -> Any:
        if isinstance(self.opened, Opened):
            return await function(*args, **named)
        return function(*args, **named)

    async def cancel(self, job: Any, **options: Any) -> awa.Job[Any]:
        connection = self.opened.connection
        return await self.call(self.client.cancel, job, connection=connection, **options)

    async def cancel_key(self, key: str) -> awa.Job[Any]:
        cancel = self.client.cancel_by_unique_key
        return await self.call(cancel, key=key, connection=self.opened.connection)

    async def enqueue(self) -> awa.Job[Any]:
        insert = bridge.insert_job if isinstance(self.opened, Opened) else bridge.insert_job_sync
        return await self.call(insert, self.opened.connection, {}, kind="remind")

    async def execute(self, statement: str) -> None:
        await self.call(self.opened.execute, statement)

    async def commit(self) -> None:
        await self.call(self.opened.commit)

    async def rollback(self) -> None:
        await self.call(self.opened.rollback)


@pytest.fixture(params=[*ASYNC, *(f"blocking {name}" for name in BLOCKING)])
async def program(
    request: pytest.FixtureRequest, database_url: str, world: World, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Program]:
    """Its client has no database, so it can only use the program's connection."""
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    monkeypatch.delenv("AWA_DATABASE_URL", raising=False)
    await world.conn.execute("CREATE TABLE orders (what text)")
    if request.param in ASYNC:
        async with ASYNC[request.param](database_url) as opened:
            yield Program(opened, awa.AsyncClient())
    else:
        with BLOCKING[request.param.removeprefix("blocking ")](database_url) as blocked:
            yield Program(blocked, awa.Client())


@pytest.fixture
def role(server_url: str, database_url: str) -> Iterator[str]:
    name = f"shop_{psycopg.conninfo.conninfo_to_dict(database_url)['dbname']}"
    with psycopg.connect(database_url, autocommit=True) as admin:
        admin.execute(f"CREATE ROLE {name}")
        yield name
        admin.execute(f"DROP OWNED BY {name}; DROP ROLE {name}")


async def orders(world: World) -> int:
    return (await world.fetch("SELECT count(*) FROM orders"))[0]


@pytest.mark.sample(3)
async def test_cancellations_are_committed_with_the_rows(
    program: Program, client: awa.AsyncClient, world: World
) -> None:
    running = await client.insert({"to": AWKWARD}, kind="remind", metadata={"n": 1}, tags=["a"])
    await world.heartbeat(await world.claim(), progress=[{"percent": 50, "message": None}])
    waiting = await client.insert({"n": 2**60}, kind="remind")
    await program.execute("INSERT INTO orders VALUES ('tea')")
    own = await program.enqueue()
    cancelled = [await program.cancel(job, reason=AWKWARD) for job in (running, waiting.id, own)]
    assert await world.states([running.id, waiting.id]) == ["running", "available"]
    await program.commit()
    assert cancelled == [await client.get_job(job) for job in (running, waiting, own)]
    assert {(job.state, job.errors[-1]["error"]) for job in cancelled} == {("cancelled", AWKWARD)}
    assert (await orders(world), await world.claim_ids()) == (1, [])
    await world.audit()


@pytest.mark.sample(3)
async def test_cancellation_by_key_is_part_of_the_transaction(
    program: Program, client: awa.AsyncClient, world: World
) -> None:
    job = await client.insert({}, kind="remind", unique_opts={"key": AWKWARD})
    assert (await program.cancel_key(AWKWARD)).id == job.id
    with pytest.raises(awa.NotFound):
        await program.cancel_key(AWKWARD)
    with pytest.raises(awa.Conflict):
        await program.cancel(job)
    await program.execute("INSERT INTO orders VALUES ('tea')")
    assert await world.states([job.id]) == ["available"]
    await program.commit()
    assert (await world.states([job.id]), await orders(world)) == (["cancelled"], 1)


@pytest.mark.sample(1)
async def test_rollback_leaves_the_job_as_it_was(
    program: Program, client: awa.AsyncClient, world: World
) -> None:
    job_id, behind = await world.enqueue(2)
    before = await client.get_job(job_id)
    await program.cancel(job_id, reason="refunded")
    assert await world.claim_ids() == [behind]
    await program.rollback()
    assert await client.get_job(job_id) == before
    assert await world.fetch("SELECT count(*) FROM awa.job_changes") == (0,)
    assert await world.claim_ids() == [job_id]


@pytest.mark.sample(1)
async def test_refusals_leave_the_transaction_usable(
    role: str, program: Program, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(change, "LOCKED_TIMEOUT_S", 0.05)
    await world.conn.execute(f"SELECT awa.grant_role('{role}', 'producer')")
    ended, locked, waiting = await world.enqueue(3)
    await world.finish(await world.claim(1))
    await program.execute("INSERT INTO orders VALUES ('tea')")
    with pytest.raises(awa.NotFound):
        await program.cancel(waiting + 100)
    with pytest.raises(awa.Conflict, match="is completed"):
        await program.cancel(ended)
    async with world.rolled_back():
        await world.lock([locked])
        with pytest.raises(awa.Conflict, match="locked"):
            await program.cancel(locked)
    await program.execute(f"SET LOCAL ROLE {role}")
    with pytest.raises(awa.DatabaseError, match="operator") as refused:
        await program.cancel(waiting)
    await world.conn.execute(refused.value.hint.partition("run: ")[2])
    await program.cancel(waiting)
    await program.commit()
    assert await orders(world) == 1
    assert await world.states([ended, locked, waiting]) == ["completed", "available", "cancelled"]


@pytest.mark.sample(1)
async def test_other_isolation_levels_are_refused(program: Program, world: World) -> None:
    (job_id,) = await world.enqueue()
    await program.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    with pytest.raises(awa.DatabaseError, match="READ COMMITTED"):
        await program.cancel(job_id)
    await program.execute("INSERT INTO orders VALUES ('tea')")
    await program.commit()
    assert (await orders(world), await world.state(job_id)) == (1, "available")


async def test_connection_without_a_transaction_commits_at_once(
    client: awa.AsyncClient, world: World, database_url: str
) -> None:
    first, second = await world.enqueue(2)
    conn = await asyncpg.connect(database_url)
    try:
        for connection, job_id in ((conn, first), (world.conn, second)):
            await client.cancel(job_id, connection=connection)
            assert (await client.get_job(job_id)).state == "cancelled"
        assert not conn.is_in_transaction()
    finally:
        await conn.close()


def test_autocommit_mode_never_commits_the_programs_transaction(database_url: str) -> None:
    engine = create_engine(alchemy_url(database_url, "psycopg"), isolation_level="AUTOCOMMIT")
    plain = psycopg2.connect(database_url)
    plain.autocommit = True
    with awa.Client(database_url) as client, engine.connect() as conn:
        job, other = client.insert_many([{}, {}], kind="remind")
        with plain:
            client.cancel(job, connection=plain)
            plain.cursor().execute("ROLLBACK")
        conn.execute(text("BEGIN"))
        client.cancel(job, connection=conn)
        conn.execute(text("ROLLBACK"))
        assert client.get_job(job).state == "available"
        client.cancel(job, connection=plain)
        client.cancel(other, connection=conn)
        assert [one.state for one in client.list_jobs()] == ["cancelled"] * 2
    plain.close()
    engine.dispose()


async def test_tasks_can_share_a_connection(client: awa.AsyncClient, world: World) -> None:
    ids = await world.enqueue(4)
    await asyncio.gather(*(client.cancel(n, reason=str(n), connection=world.conn) for n in ids))
    assert await world.states(ids) == ["cancelled"] * 4
    await world.audit()


async def test_own_transaction_is_joined(client: awa.AsyncClient) -> None:
    job = await client.insert({}, kind="remind")
    with suppress(ZeroDivisionError):
        async with client.transaction() as transaction:
            assert (await client.cancel(job, connection=transaction)).state == "cancelled"
            raise ZeroDivisionError
    async with client.transaction() as transaction:
        own = await transaction.insert({}, kind="remind")
        await client.cancel(own, connection=transaction)
    assert [one.state for one in await client.list_jobs()] == ["cancelled", "available"]
    with pytest.raises(awa.Conflict, match="has ended"):
        await client.cancel(job, connection=transaction)


def test_blocking_client_joins_its_own_transaction(database_url: str) -> None:
    with awa.Client(database_url) as client:
        job = client.insert({}, kind="remind")
        with client.transaction() as transaction:
            assert client.cancel(job, connection=transaction).state == "cancelled"
            assert client.get_job(job).state == "available"
        assert client.get_job(job).state == "cancelled"


def test_djangos_client_takes_other_connections(database_url: str) -> None:
    with django_site.on_database(database_url) as default, psycopg.connect(database_url) as conn:
        from awa.contrib.django.clients import make_client

        client = make_client()
        job = bridge.insert_job_sync(default, {}, kind="remind")
        assert client.cancel_sync(str(job.id), connection=conn).state == "cancelled"
        conn.rollback()
        with awa.Client(database_url) as blocking, blocking.transaction() as transaction:
            own = transaction.insert({}, kind="remind")
            assert client.cancel_sync(own, connection=transaction).state == "cancelled"
        copy = default.copy()
        copy.set_autocommit(False)
        assert client.cancel_sync(job, connection=copy).state == "cancelled"
        copy.rollback()
        copy.close()
        assert client.cancel_sync(job, connection=default).state == "cancelled"
        assert client.get_job_sync(job).state == "cancelled"


async def test_reason_does_not_apply_to_later_changes(
    client: awa.AsyncClient, world: World
) -> None:
    first, second = await world.enqueue(2)
    async with client.transaction() as transaction:
        await client.cancel(first, reason="refunded", connection=transaction)
        await client.cancel(second, connection=transaction)
    reasons = "SELECT array_agg(reason ORDER BY id) FROM awa.events WHERE subject = ANY (%s)"
    assert await world.fetch(reasons, [str(first), str(second)]) == (["refunded", None],)


async def test_wrong_connections_are_refused(client: awa.AsyncClient, database_url: str) -> None:
    with psycopg.connect(database_url) as conn, pytest.raises(awa.ValidationError) as refused:
        await client.cancel(1, connection=conn)
    assert "awa.Client" in refused.value.hint
    with pytest.raises(awa.ValidationError, match="expected one of"):
        await client.cancel(1, connection=client.pool)


async def test_eager_job_is_not_looked_up(client: awa.AsyncClient, world: World) -> None:
    task = client.task(kind="remind")(lambda: None)
    with eager(client), pytest.raises(awa.AwaError, match="eager mode"):
        await client.cancel(await task.enqueue(), connection=world.conn)
