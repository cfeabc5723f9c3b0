"""Items read the same from blocks as they would from a row each."""

import random
from typing import Any

import psycopg
import pytest
from psycopg.types.json import Jsonb

from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from tests.batch.kit import Conn, add_jobs, add_scheduled, operate, pictures, rows, undone, value

COLUMNS = "job_id, state, reason, error, before, lane_id, lane_seq, found_seq"
ITEMS = "ARRAY(SELECT i FROM jsonb_populate_recordset(NULL::awa.new_item, %s) i)"
BLOCKS = "SELECT count(*) FROM awa.batch_operation_blocks"


def pending(job_id: int, chance: random.Random) -> dict[str, Any]:
    item = dict.fromkeys(COLUMNS.split(", ")) | {"job_id": job_id, "state": "pending"}
    return item | chance.choice([{}, {"lane_id": 1, "lane_seq": job_id + 7}])


def result(job_id: int, chance: random.Random) -> dict[str, Any]:
    return pending(job_id, chance) | chance.choice(
        [
            {"state": "processed", "before": {"queue": "a"}, "found_seq": job_id},
            {"state": "processed", "before": {"run_at": job_id}},
            {"state": "processed", "before": {"args": "x" * 600}},
            {"state": "skipped", "reason": "claimed"},
            {"state": "errored", "reason": "failed", "error": "the same text"},
        ]
    )


@pytest.fixture
async def operation_id(conn: Conn) -> Any:
    return (await submit(conn, "set_priority", {"queue": "q"}, {"priority": 1}))["id"]


@pytest.mark.parametrize("seed", range(3))
async def test_every_reader_agrees_with_a_row_for_each_item(
    conn: Conn, operation_id: Any, seed: int
) -> None:
    chance = random.Random(seed)
    model: dict[int, dict[str, Any]] = {}

    async def call(function: str, arguments: str, *params: Any) -> list[Any]:
        query = f"SELECT * FROM awa.{function}(%s, {arguments})"
        return await rows(conn, query, operation_id, *params)

    async def read(function: str, *params: Any) -> list[Any]:
        found = await call(function, ", ".join(["%s"] * len(params)), *params)
        return [{name: item[name] for name in COLUMNS.split(", ")} for item in found]

    def in_order(items: Any) -> list[Any]:
        return sorted(items, key=lambda item: item["job_id"])

    for _ in range(8):
        found = [pending(job_id, chance) for job_id in chance.sample(range(1, 400), 60)]
        unlisted = in_order(item for item in found if item["job_id"] not in model)[:40]
        assert len(await call("list_items", f"{ITEMS}, 40", Jsonb(found * 2))) == len(unlisted)
        model |= {item["job_id"]: item for item in unlisted}

        waiting = [job_id for job_id, item in model.items() if item["state"] == "pending"]
        await call("separate_items", "%s", chance.sample(sorted(model), 3))
        results = [result(job_id, chance) for job_id in chance.sample(waiting, len(waiting) // 2)]
        counts = await call("record_results", ITEMS, Jsonb(results))
        assert sum(count["items"] for count in counts) == len(results)
        model |= {item["job_id"]: item for item in results}

        erased = chance.sample(sorted(model), 5)
        await call("erase_items", "%s", erased)
        model |= {job_id: model[job_id] | {"before": None, "error": None} for job_id in erased}

        items = in_order(model.values())
        low, high = sorted(chance.sample(range(1, 400), 2))
        ids, most = chance.sample(range(1, 400), 30), chance.choice([1, 5, 100])
        assert (
            in_order(await rows(conn, f"SELECT {COLUMNS} FROM awa.batch_operation_items")) == items
        )
        for job_id in ids[:10]:
            assert await read("item_of", job_id) == [i for i in items if i["job_id"] == job_id]
        assert in_order(await read("items_of", ids)) == [i for i in items if i["job_id"] in ids]
        between = [item for item in items if low <= item["job_id"] <= high]
        assert in_order(await read("items_between", low, high)) == between
        assert in_order(await read("items_within", f"{{[{low},{high}]}}")) == between
        later = [item for item in items if item["job_id"] > low]
        assert await read("items_after", low, most) == later[:most]
        skipped = [item for item in later if item["state"] == "skipped"]
        assert await read("items_after", low, most, "skipped", "claimed") == skipped[:most]
        earlier = [item for item in reversed(items) if item["job_id"] <= high]
        assert await read("items_up_to", high, most) == earlier[:most]


@pytest.mark.parametrize("ids", [[1], [2, 2], [3]], ids=["recorded", "twice", "not listed"])
async def test_result_needs_a_pending_item_of_its_own(
    conn: Conn, operation_id: Any, ids: list[int]
) -> None:
    record = (
        "SELECT awa.record_results(%s,"
        " ARRAY(SELECT awa.settled_item(id, 'processed') FROM unnest(%s::bigint[]) id))"
    )
    listing = "SELECT awa.list_items(%s, ARRAY[awa.pending_item(1), awa.pending_item(2)], NULL)"
    await conn.execute(listing, [operation_id])
    await conn.execute(record, [operation_id, [1]])
    with pytest.raises(psycopg.errors.RaiseException, match="pending items"):
        await conn.execute(record, [operation_id, ids])


async def test_jobs_with_their_own_old_values_share_blocks_and_are_restored(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 150)
    await add_scheduled(conn, 150)
    await conn.execute("UPDATE awa.deferred_jobs SET run_at = run_at + job_id * interval '1 s'")
    before = await pictures(conn)
    shifted = await operate(conn, runner, "reschedule", {"shift_seconds": 600}, {"kind": "work"})
    assert shifted["processed"] == 300
    assert await value(conn, BLOCKS) < 15
    assert (await undone(conn, runner, shifted))["processed"] == 300
    assert await pictures(conn) == before


async def test_erasure_removes_only_its_jobs_old_values_from_a_block(
    conn: Conn, runner: Runner
) -> None:
    for name in ("amy", "bob", "eve"):
        await add_jobs(conn, 1, args={"to": name})
    edit = await operate(conn, runner, "edit_args", {"set": {"to": "nobody"}}, {"kind": "work"})
    assert await value(conn, BLOCKS) == 1
    _, second, _ = await rows(conn, "SELECT id FROM awa.jobs ORDER BY id")
    await operate(conn, runner, "erase", {}, {"ids": [second["id"]]})
    stored = await value(conn, "SELECT string_agg(b::text, '') FROM awa.batch_operation_blocks b")
    assert [name in stored for name in ("amy", "bob", "eve")] == [True, False, True]
    assert (await undone(conn, runner, edit))["processed"] == 2
