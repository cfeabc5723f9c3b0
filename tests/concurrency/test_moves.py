"""A database in which every feature is in use goes on working on another server."""

import asyncio

import psycopg
import pytest
from psycopg import sql

import awa
from tests.concurrency.markers import plant
from tests.embedded.helpers import run
from tests.fixtures.restores import carry_over
from tests.fixtures.two_servers import migrated, wait_for_sql
from tests.fixtures.waiting import eventually

TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'awa' AND tablename <> 'ring'"
# The highest value of each column whose default is a sequence, and the next value of that sequence.
DEFAULTS = """
    SELECT format('SELECT %L, max(%I), %s FROM awa.%I', table_name || '.' || column_name,
                  column_name, coalesce(column_default, format('nextval(%L)',
                      pg_get_serial_sequence('awa.' || table_name, column_name))), table_name)
      FROM information_schema.columns
     WHERE table_schema = 'awa' AND (is_identity = 'YES' OR column_default LIKE 'nextval%')
"""


def by_dump(source, target, folder):
    carry_over(target.binaries, source.url(), target.url(), folder / "dump")


def by_replication(source, target, folder):
    carry_over(target.binaries, source.url(), target.url(), folder / "dump", "--schema-only")
    run(source, "CREATE PUBLICATION p FOR ALL TABLES")
    run(target, f"CREATE SUBSCRIPTION s CONNECTION {sql.quote(source.url())} PUBLICATION p")
    wait_for_sql(target, "'r' = ALL (SELECT srsubstate FROM pg_subscription_rel)")
    run(target, "DROP SUBSCRIPTION s")


def contents(url):
    with psycopg.connect(url) as conn:
        rows = 'SELECT array_agg(t::text ORDER BY t::text COLLATE "C") FROM ONLY awa.{} t'
        names = [name for (name,) in conn.execute(TABLES).fetchall()]
        return {name: conn.execute(rows.format(name)).fetchone()[0] for name in names}


def bank(url, effects):
    """Return a client, and a workflow that uses each kind of call before and after it waits."""
    client = awa.AsyncClient(url)

    @client.task(queue="bank")
    async def book(what: str) -> str:
        effects.append(what)
        return what

    async def note(what: str) -> None:
        effects.append(what)

    async def half(name):
        await awa.step(note, f"{name} step")
        await awa.on_cancel(book.draft(f"{name} refund"))
        await awa.gather(book.run(f"{name} {n}") for n in range(2))
        return await awa.first(book.run(f"{name} race"), awa.sleep(3600))

    @client.workflow(queue="bank")
    async def account(job: awa.Job, rounds: int = 0) -> list[object]:
        if not rounds:
            await awa.continue_as_new(1)
        before = await half("before")
        job.update_metadata({"waits": True})
        amounts = [await awa.receive("deposit", int) for _ in range(2)]
        return [*before, *amounts, *await half("after")]

    return client, account


async def fill(server, effects):
    async with migrated(server):
        planted = await plant.plant(server.url(), awa.Settings())
    client, account = bank(server.url(), effects)
    async with client:
        await client.start(["bank"])
        job = await account.enqueue()

        async def waits():
            return (await client.get_job(job.id)).metadata.get("waits")

        await eventually(waits)
        await client.shutdown()
        await client.signal(job, "deposit", 5, idempotency_key="first")
    return planted, job.id


async def go_on(server, effects, planted, job_id):
    client, _ = bank(server.url(), effects)
    async with client, asyncio.timeout(plant.WAIT_S):
        await client.migrate()
        await client.start(["bank"])
        await client.signal(job_id, "deposit", 5, idempotency_key="first")
        await client.signal(job_id, "deposit", 7)
        assert await client.result(job_id) == [0, "before race", 5, 7, 0, "after race"]
        undo = await client.undo_batch_operation(planted.operations[-2])
        assert (await client.wait_batch_operation(undo["id"]))["processed"] == 1
        await client.end_rule(planted.rules[0])
        assert (await client.insert({}, kind="new")).id > job_id


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("move", [by_dump, by_replication])
def test_every_feature_goes_on_after_a_move(old_server, new_server, tmp_path, monkeypatch, move):
    effects = []
    monkeypatch.setenv("AWA_DATABASE_URL", old_server.url())
    planted, job_id = asyncio.run(fill(old_server, effects))
    move(old_server, new_server, tmp_path)
    assert contents(new_server.url()) == contents(old_server.url())

    asyncio.run(go_on(new_server, effects, planted, job_id))
    done = [f"{half} {what}" for half in ("after", "before") for what in (0, 1, "race", "step")]
    assert sorted(effects) == done
    with psycopg.connect(new_server.url()) as conn:
        found = [conn.execute(one).fetchone() for (one,) in conn.execute(DEFAULTS).fetchall()]
    assert len(found) > 5
    assert [column for column, highest, following in found if (highest or 0) >= following] == []
