"""The overview: figures about all jobs, and the diagnosis."""

import pytest

from awa.batch.submit import control as batch
from awa.core.engine.maintaining.maintenance_tasks import record_on_failed_kinds
from awa.core.engine.observing import statistics
from awa.core.units.formatting import Count
from awa.monitoring import service as monitoring
from awa.monitoring.findings import Finding
from awa.queues import service as queues
from tests.conftest import Connect
from tests.fixtures.engine import World


async def findings(world: World) -> dict[str, Finding]:
    """Return the findings of the overview by code."""
    overview = await monitoring.overview(world.conn)
    return {finding.code: finding for finding in overview["diagnosis"]["findings"]}


async def test_each_queue_has_its_own_finding_and_large_backlogs_come_first(world: World) -> None:
    for jobs, queue in enumerate(("a", "b", "c", "d -e", "held"), start=1):
        await world.enqueue(jobs, queue)
    await queues.pause(world.conn, "held", "ada")
    found = (await monitoring.overview(world.conn))["diagnosis"]["findings"]
    paused, *unserved = (one for one in found if one.queues)
    assert [one.subject for one in unserved] == ["d -e", "c", "b", "a"]
    assert "4 in d -e" in unserved[0].detail
    assert unserved[0].command.endswith("--queue='d -e'")
    assert paused.queues == ("held",)
    assert paused.command == "awa queue resume held"


async def test_hold_is_reported_with_its_reason(world: World) -> None:
    assert (await monitoring.overview(world.conn))["operations_held"] is None
    await batch.hold_all(world.conn, actor="ada", reason="replica")
    overview = await monitoring.overview(world.conn)
    assert overview["operations_held"]["held_by"] == "ada"
    detail = (await findings(world))["operations_held"].detail
    assert "ada" in detail
    assert "replica" in detail


async def test_follow_ups_are_reported_until_a_worker_knows_their_kind(world: World) -> None:
    await record_on_failed_kinds(world.conn, world.runtime_id, ["k"])
    await world.enqueue(max_attempts=1)
    await world.claim()
    await world.rescue(stale_after_s=-1.0)
    assert "pending_follow_ups" in await findings(world)
    other = await World.on(world.conn)
    await record_on_failed_kinds(world.conn, other.runtime_id, ["k"])
    assert "pending_follow_ups" not in await findings(world)


@pytest.mark.lanes
async def test_oldest_transaction_is_shown_with_its_session(world: World, connect: Connect) -> None:
    reader = await connect()
    async with reader.transaction():
        await reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        await reader.execute("SELECT count(*) FROM awa.lanes")
        found = await monitoring.overview(world.conn)
        assert found["ring"]["oldest_transaction"]["pid"] == reader.info.backend_pid
        assert found["ring"]["oldest_transaction"]["state"] == "idle in transaction"
    assert found["ring"]["bytes"] == sum(found["ring"]["slot_bytes"])
    assert len(found["ring"]["slot_bytes"]) == found["ring"]["slots"] == 8


async def test_overview_contains_all_figures(mixed: World) -> None:
    found = await monitoring.overview(mixed.conn)
    assert found["backlog"][0]["available"].jobs >= found["backlog"][-1]["available"].jobs
    assert found["oldest_waiting"]["age_s"] >= 0
    assert len(found["series"]) == statistics.SERIES_MINUTES
    assert found["throughput"]["completed_per_s"] is None
    assert found["totals"]["failed"] == Count(2)
    assert found["runtimes"]["alive"] == 2
