"""No job leaves its limit for a queue that nobody has set up, if a worker would start it there."""

import asyncio
import json
import re
import shlex

import pytest
from psycopg import AsyncConnection

import awa as package
from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from tests.batch.kinds.states import add_letters, end
from tests.batch.kit import (
    WORK,
    a_runtime,
    add_jobs,
    check_sums,
    jobs_by,
    operate,
    run_to_end,
    value,
)
from tests.rules import kit as rules

SLOW = {"queue": "slow"}
REFUSAL = "the queue slow doesn't exist"


async def serve_all_queues(conn):
    await conn.execute(
        "UPDATE awa.runtimes SET all_queues_slots = 2, kinds = '{work}' WHERE id = %s",
        [await a_runtime(conn)],
    )


async def limit(conn, queue):
    await conn.execute(
        "INSERT INTO awa.queue_meta (queue, rate_limit, rate_period_s) VALUES (%s, 100, 60)"
        " ON CONFLICT (queue) DO UPDATE SET rate_limit = 100, rate_period_s = 60",
        [queue],
    )


async def add_limited_mail(conn):
    await add_jobs(conn, 2, queue="mail")
    await limit(conn, "mail")
    await serve_all_queues(conn)


@pytest.mark.parametrize("call", [preview, submit])
async def test_move_is_refused_with_and_without_a_preview(conn, call):
    await add_limited_mail(conn)
    with pytest.raises(package.ValidationError, match=REFUSAL) as refused:
        await call(conn, "move_queue", WORK, SLOW)
    assert [problem.field for problem in refused.value.fields] == ["queue"]
    assert await value(conn, "SELECT count(*) FROM awa.batch_operations") == 0


async def test_move_from_sql_fails_before_it_changes_a_job(conn, runner):
    await add_limited_mail(conn)
    call = "SELECT awa.submit_batch_operation('move_queue', %s, %s)"
    operation_id = await value(conn, call, json.dumps(WORK), json.dumps(SLOW))
    await run_to_end(runner)
    failed = await check_sums(conn, operation_id)
    assert (failed["state"], await jobs_by(conn, "queue")) == ("failed", {"mail": 2})
    assert "awa queue limit --rate 100/min slow" in failed["last_error"]


@pytest.mark.parametrize("choice", range(3))
def test_each_suggested_command_allows_the_move(awa, database_url, choice):
    async def prepare():
        async with await AsyncConnection.connect(database_url, autocommit=True) as conn:
            await add_limited_mail(conn)

    asyncio.run(prepare())
    move = ["bulk", "move", "kind:work", "--to", "slow", "--yes"]
    refused = awa(*move)
    assert refused.code != 0
    commands = re.findall(r"awa (queue .*? slow)", " ".join(refused.err.split()))
    assert awa(*shlex.split(commands[choice])).code == 0
    assert awa(*move).code == 0


async def test_console_shows_the_commands_beside_the_field(conn, console):
    await add_limited_mail(conn)
    form = {"q": "kind:work", "op_kind": "move_queue", "move_queue.queue": "slow"}
    page = await console.get("/operations/new", check="1", **form)
    assert page.says(REFUSAL)
    assert page.says("awa queue pause slow")


@pytest.mark.parametrize("kind", ["retry", "retry_from_dlq", "rerun"])
async def test_new_run_in_a_new_queue_is_refused(conn, kind):
    if kind == "retry_from_dlq":
        await add_letters(conn, 1)
    else:
        await add_jobs(conn, 1, queue="letters")
        await end(conn, "letters", "completed" if kind == "rerun" else "failed")
    await limit(conn, "letters")
    await serve_all_queues(conn)
    with pytest.raises(package.ValidationError, match=REFUSAL):
        await submit(conn, kind, WORK, SLOW)


async def test_limit_rule_of_the_queue_counts_for_the_jobs_that_it_matches(world, runner):
    await add_jobs(world.conn, 1, queue="mail", tags=["bulk"])
    await add_jobs(world.conn, 1, queue="mail", tags=["reset"])
    await rules.create(world, "limit", {"max_running": 5}, queue="mail", tag="bulk")
    await serve_all_queues(world.conn)
    with pytest.raises(package.ValidationError, match="--max-running 5 slow"):
        await submit(world.conn, "move_queue", WORK, SLOW)
    done = await operate(world.conn, runner, "move_queue", SLOW, {"tag": "reset"})
    assert done["processed"] == 1


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE awa.runtimes SET all_queues_slots = NULL",
        "UPDATE awa.runtimes SET kinds = '{other}'",
        """UPDATE awa.runtimes SET queues = '{"slow": 1}'""",
        "UPDATE awa.queue_meta SET queue = 'other'",
        "SELECT awa.enqueue('other', queue => 'slow')",
        """SELECT awa.create_rule('limit', '{"max_running": 1}', '{"queue": "slow"}')""",
    ],
)
async def test_move_is_allowed_unless_it_starts_limited_jobs_in_a_new_queue(
    conn, runner, statement
):
    await add_limited_mail(conn)
    await conn.execute(statement)
    assert (await operate(conn, runner, "move_queue", SLOW, WORK))["processed"] == 2


@pytest.mark.parametrize("call", [rules.service.preview, rules.service.create])
async def test_move_rule_is_refused_although_its_queue_is_empty(conn, call):
    await limit(conn, "mail")
    await serve_all_queues(conn)
    with pytest.raises(package.ValidationError, match=REFUSAL):
        await call(rules.on(conn), "move_queue", SLOW, {"queue": "mail"})
    assert await value(conn, "SELECT count(*) FROM awa.rules") == 0
