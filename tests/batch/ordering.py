"""Operations that stall, and those that wait for them."""

from datetime import UTC, datetime, timedelta

from awa.batch.preview.preview import preview
from awa.batch.request.records import read as batch
from awa.batch.submit.submit import submit
from tests.batch.kit import WORK, check_sums, run_to_end

LIMIT = ("set_max_attempts", WORK, {"max_attempts": 3})


async def stalled(conn, runner, *request, state="pending", **options):
    """Submit an operation that gets no further than a state, as if the database were slow."""
    return await delayed(conn, runner, await submit(conn, *request, **options), state)


async def delayed(conn, runner, operation, state):
    """Run a submitted operation up to a state, and keep it there until `finish`."""
    while (await now(conn, operation))["state"] != state:
        assert await runner.step()
    await set_wait(conn, operation, datetime.now(UTC) + timedelta(days=1))
    return operation


async def finish(conn, runner, operation):
    """Run a stalled operation and all others to their end, and return it."""
    await set_wait(conn, operation, None)
    await run_to_end(runner)
    return await check_sums(conn, operation["id"])


async def confirmed(conn, *request, **options):
    """Preview an operation, and submit it."""
    token = (await preview(conn, *request))["plan_token"]
    return await submit(conn, *request, plan_token=token, **options)


async def set_wait(conn, operation, until):
    statement = "UPDATE awa.batch_operations SET wait_until = %s WHERE id = %s"
    await conn.execute(statement, [until, operation["id"]])


async def now(conn, operation):
    return await batch.get(conn, operation["id"])


async def awaited_by(conn, runner, operation):
    """Run all that is due. Returns the id of the operation that this one waits for, or None."""
    await run_to_end(runner)
    operation = await now(conn, operation)
    assert (operation["waits_for"] is None) == (operation["state"] == "completed")
    return operation["waits_for"] and operation["waits_for"]["id"]
