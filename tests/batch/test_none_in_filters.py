"""A `JobFilter` with an explicit None is refused in a change, which it would widen."""

import inspect

import psycopg
import pytest

import awa
from awa.testing import drain

CALLS = [
    lambda client, jobs, _: client.bulk.cancel(jobs),
    lambda client, jobs, _: client.bulk.cancel(jobs, preview=True),
    lambda client, jobs, _: client.preview_batch_operation("cancel", {}, jobs),
    lambda client, jobs, _: client.submit_batch_operation("cancel", {}, jobs),
    lambda client, jobs, _: client.preview_set_priority(1, jobs),
    lambda client, jobs, _: client.set_priority(1, jobs),
    lambda client, jobs, _: client.preview_move_queue("slow", filter=jobs),
    lambda client, jobs, _: client.move_queue("slow", filter=jobs),
    lambda client, jobs, move: client.bulk.undo(move, jobs, preview=True),
    lambda client, jobs, move: client.bulk.undo(move, jobs),
    lambda client, jobs, _: client.preview_rule("hold", {}, jobs),
    lambda client, jobs, _: client.create_rule("hold", {}, jobs),
    lambda client, jobs, _: client.declare_rule("mail", "hold", {}, jobs),
]


async def result_of(call):
    return await call if inspect.isawaitable(call) else call


@pytest.mark.parametrize("sort", [awa.AsyncClient, awa.Client, awa.Fleet])
async def test_each_change_and_preview_refuses_none(sort, client, database_url):
    await client.insert({}, kind="news")
    move = await client.bulk.move_queue("kind:news", queue="mail")
    await drain(client)
    caller = sort({"eu": database_url} if sort is awa.Fleet else database_url)
    try:
        await result_of(caller.migrate())
        for call in CALLS:
            with pytest.raises(awa.ValidationError) as refused:
                await result_of(call(caller, awa.JobFilter(queue="mail", tag=None, ids=None), move))
            assert [problem.field for problem in refused.value.fields] == ["ids", "tag"]
    finally:
        await result_of(caller.close())
    assert (len(await client.list_batch_operations()), await client.list_rules()) == (1, [])


@pytest.mark.parametrize(
    "call", ["awa.submit_batch_operation('erase', %s, '{}')", "awa.create_rule('hold', '{}', %s)"]
)
async def test_sql_refuses_null(conn, call):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="'tag'"):
        await conn.execute(f"SELECT {call}", ['{"queue": "mail", "tag": null}'])


async def test_reading_and_filters_without_a_missing_condition_are_accepted(client):
    await client.insert({}, kind="send", queue="mail")
    assert len(await client.list_jobs(awa.JobFilter(queue="mail", tag=None))) == 1
    for jobs in (
        "queue:mail -kind:news age:<1h",
        awa.JobFilter.parse({"queue": "mail"}),
        awa.JobFilter(queue="mail", large_args=None, near_matches=None),
        awa.JobFilter(exclude=[{"queue": "mail"}]).exclusions[0],
        awa.JobFilter(queue="mail", tag="acme").only({"queue"}),
    ):
        assert (await client.bulk.cancel(jobs, preview=True))["total_matched"] == 1
