"""The tour of a move in ARCHITECTURE.md names the SQL functions that a real move calls."""

import re

import pytest

from awa.core.db.pool import make_pool
from tests.batch.kit import add_jobs, new_runner, run_to_end, value
from tests.conventions.walk import SOURCE
from tests.docs.pages import text_of
from tests.fixtures.copies import CALLED

pytestmark = pytest.mark.lanes

SECTION = text_of("ARCHITECTURE.md").split("## How a move runs")[1].split("\n## ")[0]
MOVE, UNDO = re.findall(r"(?m)(?:^\| \d.*\n)+", SECTION)
DEFINITION = re.compile(r"(?m)(?P<comment>(?:^(?:--|DROP).*\n)*)^CREATE .*FUNCTION awa\.(\w+)")


def named_in(table):
    return set(re.findall(r"`awa\.(\w+)`", table))


def functions_that_move_jobs():
    """Return the functions whose comment says that they take available jobs elsewhere."""
    return {
        name
        for path in SOURCE.rglob("*.sql")
        for comment, name in DEFINITION.findall(path.read_text())
        if re.search(r"-- moves: available.* ->", comment)
    }


@pytest.fixture
async def functions_called_by(conn, client, database_url):
    """Submits a preview, runs its operation, and returns the SQL functions of the leader."""
    async with make_pool(database_url, min_size=0, max_size=1, timeout_s=60) as pool:
        runner = await new_runner(conn, pool)

        async def run(preview):
            operation = await client.bulk.submit(preview)
            await conn.execute(
                "SELECT pg_stat_reset_single_function_counters(funcid) FROM pg_stat_user_functions"
            )
            await run_to_end(runner)
            async with pool.connection() as leader:
                await leader.execute("SELECT pg_stat_force_next_flush()")
            assert (await client.bulk.get(operation))["processed"] == preview["total_matched"] > 0
            return set(await value(conn, CALLED))

        yield run


async def preview_move(client):
    return await client.bulk.move_queue("queue:default", queue="slow", preview=True)


async def test_tour_names_the_functions_of_a_move_and_its_undo(conn, client, functions_called_by):
    await add_jobs(conn, 30)
    moving = functions_that_move_jobs()
    assert "relocate" in moving

    called = await functions_called_by(await preview_move(client))
    assert called & moving <= named_in(MOVE) <= called

    (move,) = await client.list_batch_operations()
    called = await functions_called_by(await client.bulk.undo(move, preview=True))
    named = named_in(UNDO) | named_in(MOVE) - {"relocate_alike"}
    assert called & moving <= named <= called


async def test_move_of_jobs_in_two_lanes_takes_the_general_step(conn, client, functions_called_by):
    await add_jobs(conn, 3, priority=1)
    await add_jobs(conn, 3, priority=2)
    assert "relocate" in await functions_called_by(await preview_move(client))


@pytest.mark.parametrize("step", (MOVE + UNDO).splitlines(), ids=lambda step: step.split()[1])
def test_file_of_a_step_has_the_functions_that_the_step_names(step):
    file = re.sub("^functions/", "core/schema/functions/", step.split("`")[1])
    code = (SOURCE / file).read_text()
    defined = {name for _, name in DEFINITION.findall(code)}
    assert named_in(step) <= (defined or set(re.findall(r"awa\.(\w+)\(", code)))
    assert named_in(step) or file.endswith(".py")
