"""A claim evaluates only the holds that can match its jobs, and misses none of these."""

import pytest
from psycopg.types.json import Jsonb

from awa.core.engine.inserting.enqueue import enqueue_one
from tests.batch.kit import add_jobs, run_to_end, value
from tests.fixtures.engine import new_job

pytestmark = pytest.mark.storage

CHECKED = """
    SELECT count(*) FROM awa.lanes lane, awa.rules_to_check(lane.lane_id, '{[1,1000)}', NULL) checked,
           unnest(checked.rules)
"""
# For each user, a filter and a job that it selects.
FIELDS = {
    "arg": lambda n: ({"args_in": {"path": "a.user", "values": [f"{n}.0"]}}, {"a": {"user": n}}),
    "list": lambda n: (
        {"args_in": {"path": "user", "values": list(range(n * 200, n * 200 + 200))}},
        {"user": n * 200},
    ),
    "contains": lambda n: ({"args_contains": {'a "b"': {"users": [n]}}}, {'a "b"': {"users": [n]}}),
    "match": lambda n: ({"args_match": f"$.a.user == {n}"}, {"a": [{"user": [n]}]}),
    "shared": lambda n: (
        {"args_in": {"path": "to", "values": ["all"]}, "tag": f"user:{n}"},
        {"to": "all"},
        {"tags": [f"user:{n}"]},
    ),
    "context": lambda n: (
        {"context_in": {"path": "http.user", "values": [n]}},
        {},
        {"metadata": {"_awa_context": {"http.user": n}}},
    ),
    "meta": lambda n: (
        {"metadata_in": [{"path": "user", "values": [n]}]},
        {},
        {"metadata": {"user": n}},
    ),
    "key": lambda n: ({"concurrency_key": f"u{n}"}, {}, {"concurrency_key": f"u{n}"}),
    "key_prefix": lambda n: (
        {"concurrency_key_prefix": f"u{n}"},
        {},
        {"concurrency_key": f"u{n}/"},
    ),
    "tags_all": lambda n: ({"tags_all": [f"u{n}", "z"]}, {}, {"tags": [f"u{n}", "z"]}),
    "tag_prefix": lambda n: ({"tag_prefix": f"u{n}"}, {}, {"tags": ["a", f"u{n}/"]}),
    "kind": lambda n: ({"kinds": [f"k{n}"]}, {}, {"kind": f"k{n}"}),
}


async def cancel(conn, where):
    await value(conn, "SELECT awa.submit_batch_operation('cancel', %s, '{}')", Jsonb(where))


@pytest.mark.parametrize("field", FIELDS)
async def test_claim_checks_only_the_hold_that_selects_a_job(conn, world, field):
    async def add(user):
        _, args, *options = FIELDS[field](user)
        return await add_jobs(conn, 1, args=args, **(options or [{}])[0])

    await add(5)
    free = await add(9)
    for user in range(1, 8):
        await cancel(conn, FIELDS[field](user)[0])
    # The first hold can't know that the others will share its term.
    assert await value(conn, CHECKED) == (2 if field == "shared" else 1)
    assert await world.claim_ids() == free


async def test_claim_checks_only_the_hold_with_the_id_of_a_job(conn, world):
    held, free = await add_jobs(conn, 2)
    for job_id in (held, 5000, 5001):
        await cancel(conn, {"ids": [job_id]})
    assert await value(conn, CHECKED) == 1
    assert await world.claim_ids() == [free]


async def test_holds_by_error_are_checked_only_for_a_job_that_has_failed(conn, world):
    await add_jobs(conn, 1)
    for text in ("boom", "other"):
        await cancel(conn, {"kind": "work", "error_contains": text})
    assert await value(conn, CHECKED) == 0
    await conn.execute("""UPDATE awa.ready_entries SET errors = '[{"error": "boom"}]'""")
    assert await world.claim_ids() == []


async def test_hold_covers_a_job_whose_arguments_are_too_large_to_read(conn, world):
    await enqueue_one(conn, new_job(args_json='{"user": 2, "text": "%s"}' % ("x" * 1_100_000)))
    await cancel(conn, {"args_in": {"path": "user", "values": [1]}})
    assert await world.claim_ids() == []


async def test_ended_hold_keeps_no_hash_of_its_values(conn, runner):
    await cancel(conn, {"args_in": {"path": "user", "values": [1]}})
    assert await value(conn, "SELECT term_hashes FROM awa.rules")
    await run_to_end(runner)
    assert await value(conn, "SELECT term_hashes FROM awa.rules") is None
