"""The tours in ARCHITECTURE.md name the SQL functions that a real move and a real claim call."""

import re

import pytest

from awa.core.db.pool import make_pool
from tests.batch.kit import add_jobs, new_runner, run_to_end, value
from tests.conventions.walk import SOURCE
from tests.docs.pages import text_of
from tests.fixtures.copies import CALLED
from tests.rules.kit import create, held

pytestmark = pytest.mark.lanes


def tables_under(heading):
    section = text_of("ARCHITECTURE.md").split(f"## {heading}")[1].split("\n## ")[0]
    return re.findall(r"(?m)(?:^\| \d.*\n)+", section)


MOVE, UNDO = tables_under("How a move runs")
(FLOOD,) = tables_under("How a claim passes a flood")
RESET_CALLS = "SELECT pg_stat_reset_single_function_counters(funcid) FROM pg_stat_user_functions"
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
            await conn.execute(RESET_CALLS)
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
    named = named_in(UNDO) | named_in(MOVE)
    assert called & moving <= named <= called


async def test_tour_names_the_functions_of_a_claim_that_passes_a_flood(world):
    newsletters = await world.enqueue(400, kind="newsletter")
    resets = await world.enqueue(1, kind="reset")
    await create(world, "hold", kind="newsletter")
    await world.conn.execute("SELECT pg_stat_force_next_flush()")
    await world.conn.execute(RESET_CALLS)

    assert [job.job_id for job in await world.claim(5)] == resets

    await world.conn.execute("SELECT pg_stat_force_next_flush()")
    called = set(await value(world.conn, CALLED))
    steps = DEFINITION.findall((SOURCE / "rules/sql/claim_under_rules.sql").read_text())
    assert {name for _, name in steps} <= named_in(FLOOD) <= called
    assert await held(world) == newsletters[:5]


@pytest.mark.parametrize(
    "step",
    [
        *(pytest.param(step, id=step.split()[1]) for step in (MOVE + UNDO).splitlines()),
        *(pytest.param(step, id=f"flood-{step.split()[1]}") for step in FLOOD.splitlines()),
    ],
)
def test_file_of_a_step_has_the_functions_that_the_step_names(step):
    file = re.sub("^functions/", "core/schema/functions/", step.split("`")[1])
    code = (SOURCE / file).read_text()
    defined = {name for _, name in DEFINITION.findall(code)}
    assert named_in(step) <= (defined or set(re.findall(r"awa\.(\w+)\(", code)))
    assert named_in(step) or file.endswith(".py")
