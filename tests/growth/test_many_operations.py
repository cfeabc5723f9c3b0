"""A step of the runner reads no more behind many waiting operations than behind a few."""

import pytest

from awa.batch.kinds import KINDS
from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.trial import KINDS_WITHOUT_RUNS
from awa.batch.run import time_shares
from tests.batch.kit import add_jobs, new_runner, value
from tests.growth.meter import Meter

SUBMIT = """SELECT awa.submit_batch_operation(%s, jsonb_build_object('ids', ARRAY[id]), %s::jsonb)
              FROM unnest(%s::bigint[]) id"""
ENDED = "SELECT count(*) FROM awa.batch_operations WHERE finalized_at IS NOT NULL"
STEPS = 24


async def submit_many(conn, count, op_kind="cancel", spec="{}"):
    await conn.execute(SUBMIT, [op_kind, spec, await add_jobs(conn, count)])
    await conn.execute("ANALYZE awa.batch_operations, awa.ready_entries")


@pytest.fixture
def may_pass(monkeypatch):
    """Let every second step pass, however long it takes."""
    took = time_shares.TimeShares.took
    monkeypatch.setattr(time_shares, "DEBT_MAX_CHUNKS", 0.0)
    monkeypatch.setattr(
        time_shares.TimeShares, "took", lambda self, key, _, **how: took(self, key, 1.0, **how)
    )


@pytest.mark.parametrize(
    ("op_kind", "spec"), [("cancel", "{}"), ("set_priority", '{"priority": 1}')]
)
async def test_steps_do_not_read_all_waiting_operations(conn, pool, may_pass, op_kind, spec):
    meter = Meter()
    runner = await new_runner(conn, pool)
    for name, count in ("few", 100), ("many", 900):
        await submit_many(conn, count, op_kind, spec)
        with meter.step(name):
            for _ in range(STEPS):
                assert await runner.step()
    assert await value(conn, ENDED) > 0
    grown = {
        cost.statement: (meter.reads[cost._replace(step="few")], rows)
        for cost, rows in meter.reads.items()
        if (cost.step, cost.unit) == ("many", "rows")
        and rows > 2 * meter.reads[cost._replace(step="few")] + 40 * STEPS
    }
    assert grown == {}


@pytest.mark.usefixtures("may_pass")
@pytest.mark.parametrize(("long_chunks", "is_reached"), [(1000, False), (0, True)])
async def test_end_of_a_long_line_passes_only_a_long_operation(
    conn, pool, monkeypatch, long_chunks, is_reached
):
    monkeypatch.setattr(time_shares, "LONG_MIN_CHUNKS", long_chunks)
    await submit_many(conn, 3 * time_shares.FRONT_MAX_OPERATIONS)
    runner = await new_runner(conn, pool, batch_chunk_ms=1000)
    for _ in range(6):
        await runner.step()
    newest = (
        "SELECT state <> 'pending' FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT 1"
    )
    assert await value(conn, newest) is is_reached


@pytest.mark.parametrize("op_kind", [name for name in KINDS if name != "undo"])
async def test_runner_omits_only_neighbours_whose_kind_cannot_matter(conn, op_kind):
    own = Footprint.of(ParsedOperation.parse(op_kind, {"tag": "a"}, KINDS[op_kind].example()))
    if own.stops_jobs:
        assert op_kind in KINDS_WITHOUT_RUNS
    if await value(conn, "SELECT awa.kind_is(%s, 'cancels')", op_kind):
        assert not own.can_take_from(Footprint.unknown())
