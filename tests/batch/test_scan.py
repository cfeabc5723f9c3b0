"""The scan lists each matching job exactly once, whatever happens to the jobs meanwhile."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from psycopg.types.json import Jsonb

from awa.batch.kinds.sources import WAITING
from awa.batch.operation import operation_from_row
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.run.scan import Scan
from awa.batch.submit.submit import submit
from awa.core.db import run
from awa.core.engine import change as engine
from awa.core.query.filter import JobFilter
from tests.batch.kit import (
    Conn,
    a_runtime,
    add_jobs,
    add_scheduled,
    claim_jobs,
    promote,
    rows,
    value,
)
from tests.conftest import Connect
from tests.fixtures.engine import cancel_waiting

Action = Callable[[], Awaitable[object]]


async def begin(conn: Conn, where: dict[str, Any], **more: Any) -> Any:
    """Submit an operation and start its scan; returns its id."""
    submitted = await submit(conn, "set_priority", where, {"priority": 1}, allow_all=True, **more)
    first = WAITING.phases(JobFilter.parse(where))[0]
    params = {"id": submitted["id"], "cursor": Jsonb({"phase": first}), "now": None}
    await run.row(conn, "run/begin_scan", params)
    return submitted["id"]


async def walk(
    conn: Conn, operation_id: Any, *, size: int = 100, before: dict[str, Action] | None = None
) -> tuple[list[int], int]:
    """Scan to the end, performing an action before the first page of a phase.

    Returns the listed ids and the rows read.
    """
    row = await run.row(conn, "records/hold", {"id": operation_id})
    assert row is not None
    operation = operation_from_row(row)
    actions = dict(before or {})
    cursor: dict[str, Any] | None = operation.cursor
    walked = listed = 0
    while cursor is not None:
        if action := actions.pop(cursor["phase"], None):
            await action()
        page = await Scan(conn, operation, ParsedOperation.of(operation)).page(cursor, size)
        walked, listed, cursor = walked + page.rows, listed + page.listed, page.cursor
    assert not actions, f"never came to {actions}"
    item_rows = await rows(
        conn,
        "SELECT job_id FROM awa.batch_operation_items WHERE operation_id = %s ORDER BY 1",
        operation_id,
    )
    assert len(item_rows) == listed
    return [row["job_id"] for row in item_rows], walked


def move(conn: Conn, ids: list[int], queue: str) -> Action:
    """Return an action that moves jobs to another queue."""

    async def moved() -> None:
        async with conn.transaction():
            locked = await engine.lock_waiting(conn, ids)
            assert len(locked) == len(ids)
            await engine.relocate(conn, locked, queue=queue)

    return moved


@pytest.mark.parametrize(("size", "lanes"), [(1, 1), (2, 9), (3, 2), (7, 3), (9, 9), (1000, 1)])
async def test_pages_of_a_scan_neither_skip_nor_repeat_jobs(
    conn: Conn, monkeypatch: pytest.MonkeyPatch, size: int, lanes: int
) -> None:
    monkeypatch.setattr("awa.batch.run.scan.PAGE_LANES", lanes)
    ids = await add_jobs(conn, 7, queue="a") + await add_scheduled(conn, 5, queue="a")
    ids += await add_jobs(conn, 4, queue="b", priority=1) + await add_jobs(conn, 3, queue="b")
    listed, walked = await walk(conn, await begin(conn, {"kind": "work"}), size=size)
    assert listed == ids
    assert walked == 19


async def test_scan_reads_only_the_lanes_that_match_the_filter(conn: Conn) -> None:
    await add_jobs(conn, 30, queue="a")
    wanted = await add_jobs(conn, 4, queue="b", priority=1)
    await add_jobs(conn, 5, queue="b", priority=3)
    later = await add_scheduled(conn, 3, queue="b", priority=1)
    await add_scheduled(conn, 20, queue="a")
    cases: list[tuple[dict[str, Any], list[int], int]] = [
        ({"queue": "b", "priority": 1}, wanted + later, 7),
        ({"queues": ["b"], "priority": 1, "state": "available"}, wanted, 4),
        ({"queue": "b", "state": "scheduled"}, later, 3),
        ({"ids": [*wanted[:2], 10**9], "queue": "b"}, wanted[:2], 3),
    ]
    for where, expected, most in cases:
        listed, walked = await walk(conn, await begin(conn, where), size=2)
        assert (listed, walked) == (expected, most), where


async def test_scan_does_not_read_claimed_jobs(conn: Conn) -> None:
    await add_jobs(conn, 300)
    runtime = await a_runtime(conn)
    for _ in range(3):
        await claim_jobs(conn, "default", 95, runtime)
    listed, walked = await walk(conn, await begin(conn, {"kind": "work"}), size=10)
    assert len(listed) == walked == 15


async def test_jobs_enqueued_after_the_start_of_the_scan_are_not_listed(
    conn: Conn, runner: Runner
) -> None:
    ids = await add_jobs(conn, 5) + await add_scheduled(conn, 5)
    operation_id = await begin(conn, {"kind": "work"})

    async def arrive() -> None:
        await add_jobs(conn, 20)
        await add_scheduled(conn, 20)

    listed, _ = await walk(conn, operation_id, before={"deferred": arrive})
    assert listed == ids


@pytest.mark.parametrize("phase", ["deferred", "window", "late", "owed", "since"])
async def test_jobs_moved_between_lanes_during_the_scan_are_listed_once(
    conn: Conn, phase: str
) -> None:
    """In both directions: from lanes that are still to be read, and into them."""
    first = await add_jobs(conn, 4, queue="a")
    second = await add_jobs(conn, 4, queue="b")
    for goes, queue in [(second, "a"), (first, "b"), (second, "new")]:
        operation_id = await begin(conn, {"kind": "work"})
        action = move(conn, goes[1:3], queue)
        listed, _ = await walk(conn, operation_id, size=2, before={phase: action})
        assert listed == first + second, (goes, queue)


async def test_job_moved_while_its_lane_is_being_read_is_listed_once(conn: Conn) -> None:
    """It moves from a lane that is still to be read into one that was read before."""
    first = await add_jobs(conn, 4, queue="a")
    second = await add_jobs(conn, 4, queue="b")
    operation_id = await begin(conn, {"kind": "work"})
    row = await run.row(conn, "records/hold", {"id": operation_id})
    assert row is not None
    operation = operation_from_row(row)
    cursor: dict[str, Any] | None = operation.cursor
    moved = False
    while cursor is not None:
        page = await Scan(conn, operation, ParsedOperation.of(operation)).page(cursor, 3)
        cursor = page.cursor
        if not moved and cursor and cursor.get("lane") == 2:
            await move(conn, [second[3]], "a")()
            moved = True
    assert moved
    item_rows = await rows(conn, "SELECT job_id FROM awa.batch_operation_items ORDER BY 1")
    assert [row["job_id"] for row in item_rows] == first + second


@pytest.mark.parametrize("phase", ["deferred", "window", "late", "owed", "since"])
async def test_jobs_promoted_during_the_scan_are_listed_once(conn: Conn, phase: str) -> None:
    ids = await add_scheduled(conn, 6)
    operation_id = await begin(conn, {"kind": "work"})

    async def due() -> None:
        await promote(conn, ids[1:4])

    listed, _ = await walk(conn, operation_id, size=2, before={phase: due})
    assert listed == ids


async def test_jobs_committed_during_the_scan_are_listed_if_enqueued_before_it(
    conn: Conn, connect: Connect
) -> None:
    slow = await connect(autocommit=False)
    (late,) = await add_jobs(slow, 1)
    ids = await add_jobs(conn, 3)
    await claim_jobs(conn, "default", 2)
    await slow.commit()
    assert late < ids[0]
    listed, _ = await walk(conn, await begin(conn, {"kind": "work"}), size=1)
    assert listed == [late, ids[2]]


@pytest.mark.parametrize("phase", ["window", "late", "owed"])
async def test_jobs_that_become_pending_during_the_scan_are_listed_once(
    conn: Conn, connect: Connect, phase: str
) -> None:
    """A claim passes a locked job. Its position becomes pending, directly in front of the scan."""
    ids = await add_jobs(conn, 6)
    other = await connect()
    operation_id = await begin(conn, {"kind": "work"})

    async def pass_over() -> None:
        async with other.transaction():
            await engine.lock_waiting(other, ids[1:3])
            await claim_jobs(conn, "default", 2)

    listed, _ = await walk(conn, operation_id, size=1, before={phase: pass_over})
    assert set(ids[1:3]) <= set(listed)
    assert set(ids[4:]) <= set(listed)


async def test_late_jobs_that_become_pending_during_the_scan_are_listed_once(
    conn: Conn, connect: Connect
) -> None:
    slow = await connect(autocommit=False)
    late = await add_jobs(slow, 2)
    await add_jobs(conn, 3)
    runtime = await a_runtime(conn)
    await claim_jobs(conn, "default", 2, runtime)
    await slow.commit()
    other = await connect()
    operation_id = await begin(conn, {"kind": "work"})

    async def claim_around_them() -> None:
        async with other.transaction():
            await engine.lock_waiting(other, late)
            await claim_jobs(conn, "default", 1, runtime)

    for phase in ("window", "late", "owed"):
        listed, _ = await walk(conn, operation_id, size=1, before={phase: claim_around_them})
        assert set(late) <= set(listed), phase
        await conn.execute("DELETE FROM awa.batch_operation_blocks")


async def test_job_that_is_late_for_the_window_and_then_pending_is_listed(
    conn: Conn, connect: Connect
) -> None:
    slow = await connect(autocommit=False)
    (late,) = await add_jobs(slow, 1)
    await add_jobs(conn, 3)
    await claim_jobs(conn, "default", 2)
    await slow.commit()
    other = await connect()

    async def claim_around_it() -> None:
        async with other.transaction():
            await engine.lock_waiting(other, [late])
            await claim_jobs(conn, "default", 1)

    operation_id = await begin(conn, {"kind": "work"})
    listed, _ = await walk(conn, operation_id, before={"late": claim_around_it})
    assert late in listed


@pytest.mark.lanes
@pytest.mark.parametrize("is_taken_over", [False, True])
async def test_pending_jobs_are_read_once_unless_an_older_leader_has_begun_the_scan(
    conn: Conn, connect: Connect, is_taken_over: bool
) -> None:
    ids = await add_jobs(conn, 6)
    other = await connect()
    async with other.transaction():
        await engine.lock_waiting(other, ids[:3])
        await claim_jobs(conn, "default", 1)
    operation_id = await begin(conn, {"kind": "work"})
    if is_taken_over:  # that leader has walked from the cursor to the fifth job, which has left
        async with conn.transaction():
            await cancel_waiting(conn, await engine.lock_waiting(conn, ids[4:5]))
        position = f"jsonb_build_object('phase', 'window', 'lane', 1, 'seq', {ids[4]})"
        await conn.execute(f"UPDATE awa.batch_operations SET cursor = cursor || {position}")
    listed, walked = await walk(conn, operation_id, size=2)
    assert listed == ids[:3] + ids[5 if is_taken_over else 4 :]
    assert walked == len(listed)


async def test_scan_skips_jobs_that_were_cancelled_or_moved_away_before(
    conn: Conn, runner: Runner
) -> None:
    ids = await add_jobs(conn, 9, queue="a")
    async with conn.transaction():
        await cancel_waiting(conn, await engine.lock_waiting(conn, ids[:3]))
    await move(conn, ids[3:6], "b")()
    listed, _ = await walk(conn, await begin(conn, {"queue": "a"}), size=2)
    assert listed == ids[6:]
    item_rows = await rows(conn, "SELECT lane_seq = job_id AS same FROM awa.batch_operation_items")
    assert all(row["same"] for row in item_rows)


async def test_interrupted_scan_continues_with_the_same_upper_bound(
    conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_START_ROWS", 50)
    await add_jobs(conn, 400)
    await add_scheduled(conn, 400)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    bounds, totals = set(), []
    while (operation := await batch.get(conn, submitted["id"]))["state"] != "running":
        await runner.step()
        await add_jobs(conn, 1)
        if operation["scan_bound"] is not None:
            bounds.add(operation["scan_bound"])
            totals.append(operation["total_matched"])
    assert bounds == {800}
    assert totals == sorted(totals)
    assert operation["total_matched"] == 800
    assert await value(conn, "SELECT max(job_id) FROM awa.batch_operation_items") == 800


@pytest.mark.parametrize("place", ["deferred", "lane", "ids"])
async def test_jobs_found_twice_count_only_once_towards_max_jobs(conn: Conn, place: str) -> None:
    """Otherwise `max_jobs` would list fewer jobs than allowed, although more match."""
    ids = await (add_jobs if place == "lane" else add_scheduled)(conn, 6, queue="a")
    where: dict[str, Any] = {"ids": ids} if place == "ids" else {"queue": "a"}
    operation_id = await begin(conn, where, max_jobs=3)
    await conn.execute(
        "INSERT INTO awa.batch_operation_blocks (operation_id, first_id) SELECT %s, "
        "unnest(%s::bigint[])",
        [operation_id, ids[:2]],
    )
    row = await run.row(conn, "records/hold", {"id": operation_id})
    assert row is not None
    operation = operation_from_row(row)
    scan, listed = Scan(conn, operation, ParsedOperation.of(operation)), 0
    cursor: dict[str, Any] | None = operation.cursor
    while cursor is not None:
        page = await scan.page(cursor, 100)
        listed, cursor = listed + page.listed, page.cursor
    assert listed == 3
    item_rows = await rows(conn, "SELECT job_id FROM awa.batch_operation_items ORDER BY 1")
    assert [row["job_id"] for row in item_rows] == ids[:5]
