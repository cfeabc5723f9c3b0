"""The writes of a step's transaction happen exactly once, even if the server crashes."""

import psycopg
import pytest

import awa
from awa.workflows.running.store import DatabaseStore
from tests.batch.kit import value

pytestmark = [pytest.mark.storage, pytest.mark.server]

run_in_transaction = DatabaseStore._run_in_transaction


async def lose_the_reply_to_the_commit(*arguments):
    await run_in_transaction(*arguments)
    raise awa.DatabaseError("the connection was lost") from psycopg.OperationalError()


async def run_twice_under_one_claim(*arguments):
    """If a crash loses a claim, the worker can claim the running job again with the same number."""
    await run_in_transaction(*arguments)
    return await run_in_transaction(*arguments)


@pytest.mark.parametrize("max_attempts", [None, 1, 2])
@pytest.mark.parametrize("fault", [lose_the_reply_to_the_commit, run_twice_under_one_claim])
async def test_committed_step_is_neither_repeated_nor_reported_as_failed(
    client, conn, monkeypatch, fault, max_attempts
):
    await conn.execute("CREATE TABLE booked ()")

    async def book(tx: awa.Transaction) -> str:
        await tx.execute("INSERT INTO booked DEFAULT VALUES")
        return "booked"

    @client.workflow
    async def booking():
        try:
            return await awa.step.options(max_attempts=max_attempts)(book)
        except awa.StepFailed:
            return "given up"

    monkeypatch.setattr(DatabaseStore, "_run_in_transaction", fault)
    job = await booking.enqueue()
    await client.start(["default"])  # unlike `drain`, a worker doesn't reload after each step

    result = await client.result(job, timeout=60)
    assert (result, await value(conn, "SELECT count(*) FROM booked")) == ("booked", 1)
