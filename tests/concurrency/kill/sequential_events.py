"""Run sequential jobs through errors, deadlines, kills and operations, and check their order."""

import random
import signal
import subprocess
import sys
from functools import partial
from itertools import groupby

import awa
from tests.batch.kit import value
from tests.concurrency.kill import sequential
from tests.fixtures.waiting import eventually

ACCOUNTS, EVENTS = 6, 8
TROUBLE = ("error", "fail", "snooze", "callback")
OPEN = """SELECT id, state FROM awa.jobs WHERE state NOT IN ('completed', 'cancelled')
             AND (state <> 'failed' OR metadata -> '_awa_sequential' = 'true') ORDER BY id"""


async def rows(conn, query, *params):
    return await (await conn.execute(query, params)).fetchall()


def events(chance, plain_accounts):
    for event in range(EVENTS):
        for account in range(ACCOUNTS):
            script = chance.choices(TROUBLE, k=chance.randrange(3))
            if (account, event) in ((1, 2), (1, 5)):
                script = ["kill"]
            is_plain = account in plain_accounts
            if is_plain and event % 3 == account % 3:
                script = ["late"]
            yield awa.Draft(
                {"account": account, "event": event, "script": script},
                concurrency_key=f"account-{account}",
                sequential=True if account else "continue",
                priority=chance.randint(1, 4),
                kind="apply_plain" if is_plain else "apply",
                queue="timed" if is_plain else chance.choice(sequential.QUEUES),
            )


async def operate(client, chance, ids):
    kind, spec = chance.choice(
        [
            ("move_queue", {"queue": chance.choice(sequential.QUEUES)}),
            ("set_priority", {"priority": chance.randint(1, 4)}),
            ("reschedule", {"shift_seconds": 1}),
        ]
    )
    keeps_deadline = {"kind": "apply"} if kind == "move_queue" else {}
    selected = {"ids": chance.choices(ids, k=8), **keeps_deadline}
    await client.submit_batch_operation(kind, spec, selected)


async def check_order_of_events(database_url, world, seed, plain_accounts=()):
    """The handlers of `plain_accounts` run in threads, and some outlive their deadline."""
    chance, conn, exits = random.Random(seed), world.conn, []
    await conn.execute("CREATE TABLE runs (account int, event int, is_late boolean, n serial)")
    start = partial(subprocess.Popen, [sys.executable, sequential.__file__, database_url])
    worker = start()

    async def at_most_open(jobs):
        nonlocal worker
        if worker.poll() is not None:
            exits.append(worker.returncode)
            await conn.execute("UPDATE awa.runtimes SET heartbeat_at = '2000-01-01'")
            await conn.execute("UPDATE awa.leases SET expires_at = '2000-01-01'")
            await world.rescue()
            worker = start()
        for (callback,) in await rows(conn, "SELECT callback_id FROM awa.deferred_jobs"):
            if callback:
                await world.respond(callback, chance.choice(["complete", "resume"]))
        await world.promote(await world.now(later_s=3_600))
        left = await rows(conn, OPEN)
        for job, state in left:
            if state == "failed":
                await chance.choice([client.retry, client.cancel])(job)
        return len(left) <= jobs

    try:
        async with awa.AsyncClient(database_url) as client:
            ids = [job.id for job in await client.insert_many([*events(chance, plain_accounts)])]
            for done in range(0, len(ids), 4):
                await operate(client, chance, ids[done:])
                await eventually(lambda done=done: at_most_open(len(ids) - done - 4))
    finally:
        worker.kill()
        worker.wait()
    for account in range(ACCOUNTS):
        runs = await rows(conn, "SELECT event FROM runs WHERE account = %s ORDER BY n", account)
        assert [event for (event,), _ in groupby(runs)] == list(range(EVENTS))
    # Each of the two kills can end one late handler of each account, and there are five.
    assert await value(conn, "SELECT count(is_late) FROM runs") >= bool(plain_accounts)
    assert exits == [-signal.SIGKILL] * 2
    assert await value(conn, "SELECT sum(processed) FROM awa.batch_operations") > 0
    await world.audit()
