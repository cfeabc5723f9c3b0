"""Debounced tasks in the client. The races are in tests/concurrency/test_debounce_races.py."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

import awa
import awa.testing
from tests.batch.kit import new_runner, operate, pool_of
from tests.fixtures.site import WAIT_S
from tests.fixtures.waiting import eventually

SLOW = awa.Debounce(key="product-{product}", seconds=100, max_seconds=1000)


@dataclass
class Reindex:
    product: int
    n: int = 0


def define(client, debounce=SLOW, **options):
    async def index(product: str | int = 1, n: int = 0, token: str = ""):
        return n

    return client.task(debounce=debounce, **options)(index)


async def results(client):
    ran = await awa.testing.drain(client, now=datetime.now(UTC) + timedelta(hours=1))
    return sorted(one.job.result for one in ran)


async def test_last_call_of_each_key_and_task_runs(client):
    index, notify = define(client), define(client, kind="notify")
    first = await index.enqueue(1, 1)
    assert (first.state, first.run_at - first.created_at) == ("scheduled", timedelta(seconds=100))
    assert (await client.get_job(first.id)).run_at == first.run_at
    last = await index.enqueue(n=2)  # the default of `product` fills the key
    assert (last.id, last.insertion, last.args["n"]) == (first.id, "replaced", 2)
    assert last.run_at > first.run_at
    await index.enqueue(2, 3)
    await notify.enqueue(1, 4)
    assert await awa.testing.drain(client) == []
    assert await results(client) == [2, 3, 4]


async def test_sets_bridges_and_argument_objects_are_debounced(client, conn):
    index = define(client)

    @client.task(Reindex, debounce=SLOW)
    async def reindex(job):
        return job.args.n

    jobs = await index.enqueue_many([(2, 1), (1, 2), (2, 3)])
    assert [job.insertion for job in jobs] == ["inserted", "inserted", "replaced"]
    assert jobs[0].id == jobs[2].id != jobs[1].id
    await awa.bridge.insert_job(conn, index.draft(1, 4))
    await client.insert_many([Reindex(1, 5), Reindex(1, 6)])
    await client.insert({"product": 2, "n": 7}, kind="index")
    assert await results(client) == [4, 6, 7]


async def test_any_text_can_be_part_of_a_key(client):
    index = define(client)
    products = ["", " a\n", "x" * 500, "x" * 501]
    await index.enqueue_many([(product, n) for n, product in enumerate(products * 2)])
    assert await results(client) == [4, 5, 6, 7]


async def test_key_function_exempts_calls_with_none(client):
    index = define(
        client, awa.Debounce(lambda args: "all" if args["n"] else None, timedelta(1 / 48))
    )
    jobs = await index.enqueue_many([(1, 0), (1, 0), (1, 1), (2, 2)])
    assert [job.state for job in jobs] == ["available", "available", "scheduled", "scheduled"]
    assert await results(client) == [0, 0, 2]


async def test_waiting_job_is_cancelled_by_its_key(client):
    index = define(client)
    await index.enqueue(1, 1)
    await client.cancel_by_unique_key(index.draft(1))
    assert await results(client) == []


async def test_call_does_not_replace_a_job_that_was_edited_for_another_key(client):
    index = define(client)
    await client.start([("other", 1)], roles={"worker"})  # a worker describes the task's keys
    job = await index.enqueue(1, 1)
    await client.edit_job_args(job.id, set={"product": 2})
    await index.enqueue(1, 2)
    assert await results(client) == [1, 2]


async def test_erasing_a_job_that_waits_for_its_retry_leaves_no_key(client, world, database_url):
    await define(client).enqueue()
    await world.promote(await world.now(later_s=200))
    await world.finish(await world.claim(), "retried", delay_s=600)
    assert await world.fetch("SELECT count(*) FROM awa.older_debounced_jobs") == (1,)
    async with pool_of(database_url) as pool:
        await operate(
            world.conn, await new_runner(world.conn, pool), "erase", {}, {"kind": "index"}
        )
    assert await world.fetch("SELECT count(*) FROM awa.older_debounced_jobs") == (0,)


async def test_key_made_of_a_secret_is_hidden(client, api, console):
    index = define(client, awa.Debounce("{token}", 100))
    job = await index.enqueue(token="hunter2")
    assert "hunter2" not in (await api.get(f"/api/jobs/{job.id}")).text
    page = await console.get(f"/jobs/{job.id}")
    assert "hunter2" not in page.html
    assert page.says("it is debounced")


async def test_eager_mode_runs_each_call_at_once(client):
    index = define(client)
    with awa.testing.eager(client):
        assert [(await index.enqueue(1, n)).result for n in (1, 2)] == [1, 2]


async def test_fleet_debounces_calls_without_a_key_in_one_database(two):
    async with awa.Fleet(two.urls) as fleet:
        index = define(fleet)
        assert len({(await index.enqueue(1, n)).id for n in range(6)}) == 1


async def test_worker_runs_the_last_of_many_concurrent_calls_last(client):
    ran, running = [], []

    @client.task(debounce=awa.Debounce("all", seconds=0.2, max_seconds=0.3))
    async def index(n: int):
        running.append(n)
        await asyncio.sleep(0)
        ran.append(list(running))
        running.remove(n)

    async def keep_calling():
        while len(ran) < 2:
            async with client.transaction() as tx:
                await index.options(connection=tx).enqueue(0)
                await tx.execute("SELECT pg_sleep(0.02)")

    async def has_run():
        return ran[-1] == [1]

    await client.start([("default", 4)])
    await asyncio.wait_for(asyncio.gather(*(keep_calling() for _ in range(3))), WAIT_S)
    await index.enqueue(1)
    await eventually(has_run, invariant=True)
    assert all(len(together) == 1 for together in ran)


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        (("{a.b}", 5), "key"),
        ((7, 5), "key"),
        (("k", 0), "seconds"),
        (("k", float("nan")), "seconds"),
        (("k", "5"), "seconds"),
        (("k", None), "seconds"),
        (("k", 5, 4), "max_seconds"),
    ],
)
def test_invalid_debounce_is_refused(arguments, field):
    with pytest.raises(awa.ValidationError) as raised:
        awa.Debounce(*arguments)
    assert raised.value.fields[0].field == f"debounce.{field}"


@pytest.mark.parametrize(
    "options",
    [{"unique_opts": {}}, {"concurrency_key": "k"}, {"concurrency_limit": 2}, {"expires": 60}],
)
async def test_options_that_conflict_with_debounce_are_refused(options):
    client = awa.AsyncClient("postgresql:///unused")
    with pytest.raises(awa.ValidationError, match="can't be combined with debounce"):
        define(client, **options)
    index = define(client)
    for given in options, {"delay": 5}:
        with awa.testing.eager(client), pytest.raises(awa.ValidationError, match="with debounce"):
            await index.options(**given).enqueue()


def test_workflow_and_other_values_are_refused():
    client = awa.AsyncClient("postgresql:///unused")

    async def flow(product: int): ...

    with pytest.raises(awa.ValidationError, match="not an option of a workflow"):
        client.workflow(debounce=SLOW)(flow)
    with pytest.raises(awa.ValidationError, match=r"expected awa\.Debounce"):
        define(client, 5)


async def test_job_that_a_rule_holds_takes_calls_and_runs_after_the_rule(client):
    index = define(client)
    rule = await client.create_rule("hold", {}, {"kind": "index"})
    job = await index.enqueue(1, 1)
    assert await results(client) == []
    assert (await index.enqueue(1, 2)).id == job.id
    assert await results(client) == []
    await client.end_rule(rule["id"])
    await client.start(roles={"maintenance"})
    assert await eventually(lambda: results(client)) == [2]


def test_key_with_a_misspelt_field_is_refused_when_the_task_is_defined():
    with pytest.raises(awa.ValidationError, match="'prodcut' is not a parameter of index"):
        define(awa.AsyncClient("postgresql:///unused"), awa.Debounce("{prodcut}", 5))
