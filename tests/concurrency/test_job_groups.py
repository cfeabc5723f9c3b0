"""A claim evaluates one job for all that have the same values, and gets the same result."""

import json

import pytest

from awa.batch.submit.submit import submit
from awa.core.db.errors import mapped_errors
from tests.concurrency.stage import Actor, Stage
from tests.rules.kit import create, held

PAGE = """
    SELECT sample, seqs, rule_id, value_key
      FROM awa.lanes lane, awa.page_by_holder(lane, '{[0,1000000)}', 10000, %s)"""
COPIES = 20
ARGS = [
    "{}",
    '{"tenant": 7}',
    '{"tenant": 8}',
    '{"tenant": "7.0"}',
    '{"tenant": true}',
    '{"tenant": "true"}',
    '{"tenant": [7]}',
    '{"tenant": 8, "tenant": 7}',
    '{"order": {"tenant": 7}}',
    '{"order": {"tenant": 8}}',
    r'{"tenant": 7, "note": "\u0000"}',
    r'{"tenant": 8, "note": "\ud800"}',
    r'{"tenant": "\u0037"}',
]
METADATA = [
    {"_awa_context": {"tenant": 7}},
    {"_awa_context": {"tenant": 8}},
    {"_awa_context": {"tenant": 7, "region": "eu"}},
    {"_awa_context": {"http.route": "/pay"}},
    {"_awa_context": {"http": {"route": "/pay"}}},
    {"_awa_context": {"http.route": "/"}},
    {"api": {"key_id": 7}},
    {"api.key_id": 7},
    {"api.key_id": 8},
]


def among(path, *values):
    return {"path": path, "values": list(values)}


RULES = {
    "argument": [("hold", {}, {"args_in": among("tenant", "7", "true")})],
    "nested argument": [("cancel", {}, {"args_in": among("order.tenant", "7")})],
    "context": [("hold", {}, {"context_in": among("tenant", "7")})],
    "two keys": [("hold", {}, {"context_in": [among("tenant", "7"), among("region", "eu")]})],
    "key with a dot": [("hold", {}, {"context_in": among("http.route", "/pay")})],
    "metadata": [("hold", {}, {"metadata_in": among("api.key_id", "7")})],
    "per argument": [("limit", {"per": "arg:tenant", "max_running": 1}, {})],
    "per context": [("limit", {"per": "context:tenant", "max_running": 1}, {"kind": "k"})],
    "several rules": [
        ("hold", {}, {"kinds": ["j", "k"], "args_in": among("tenant", "7")}),
        ("hold", {}, {"kind": "j", "args_in": among("order.tenant", "7")}),
        ("hold", {}, {"kind": "k", "metadata_in": among("api.key_id", "8")}),
    ],
}


async def add(actor: Actor, args: list[str], metadata: dict, kind: str = "k") -> list[int]:
    options = json.dumps({"kind": kind, "metadata": metadata})
    (ids,) = await actor.fetch(
        "SELECT job_ids FROM awa.enqueue_alike(%s::text[]::json[],"
        " jsonb_populate_record(awa.default_options(), %s))",
        args,
        options,
    )
    return ids


async def add_varied_jobs(actor: Actor) -> None:
    for kind in "jk":
        await add(actor, ARGS * COPIES, {}, kind)
        for metadata in METADATA:
            await add(actor, [json.dumps({"n": n}) for n in range(COPIES)], metadata, kind)


async def evaluations(actor: Actor) -> int:
    """Check that groups change no job's holders, and return the number of groups."""
    with mapped_errors():
        exact = await (await actor.conn.execute(PAGE, [True])).fetchall()
        grouped = await (await actor.conn.execute(PAGE, [False])).fetchall()

    def holders(rows):
        return {(seq, rule, key) for _, seqs, rule, key in rows for seq in seqs}

    assert holders(grouped) == holders(exact)
    assert any(rule for _, _, rule, _ in exact)
    return len({sample for sample, *_ in grouped})


@pytest.mark.parametrize("name", RULES)
async def test_jobs_with_equal_values_are_evaluated_once(stage: Stage, name: str) -> None:
    actor = await stage.actor()
    await add_varied_jobs(actor)
    for action, spec, search in RULES[name]:
        await create(actor, action, spec, **search)
    # Arguments with an escape are evaluated one by one if they lack the value.
    escaped = sum("\\u" in args for args in ARGS)
    assert await evaluations(actor) <= 2 * (len(ARGS) + len(METADATA) + escaped * COPIES)


async def test_arguments_that_jsonb_cannot_hold_keep_their_own_value(stage: Stage) -> None:
    actor = await stage.actor()
    await add(actor, [rf'{{"tenant": {n}, "a": "\u00e9", "b": 1e999999}}' for n in (8, 7)], {})
    await create(actor, "hold", args_in=among("tenant", "7"))
    assert await evaluations(actor) == 2


@pytest.mark.parametrize(
    "search",
    [
        {"metadata_in": among("api.key_id", "7") | {"_awa_nested": True}},
        {"kind": "k", "exclude": [{"args_in": among("tenant", "7")}]},
        {"args_in": among("tenant", "7"), "args_match": "exists($.note)"},
    ],
)
async def test_other_filters_are_evaluated_for_each_job(stage: Stage, search) -> None:
    actor = await stage.actor()
    await add_varied_jobs(actor)
    await create(actor, "hold", **search)
    assert await evaluations(actor) == 2 * COPIES * (len(ARGS) + len(METADATA))


async def test_large_arguments_are_evaluated_for_each_job(stage: Stage) -> None:
    actor = await stage.actor()
    sizes = (2_000_000, 5_000, 5_000, 0, 0)
    await add(actor, [json.dumps({"tenant": 7, "text": "x" * size}) for size in sizes], {})
    await create(actor, "cancel", args_in=among("tenant", "7"))
    assert await evaluations(actor) == 4


async def test_compensation_is_not_grouped_with_jobs_that_are_cancelled(stage: Stage) -> None:
    actor = await stage.actor()
    await add(actor, ['{"tenant": 7}'], {"_awa_compensates": 1})
    await add(actor, ['{"tenant": 7}'] * COPIES, {})
    await create(actor, "cancel", args_in=among("tenant", "7"))
    assert await evaluations(actor) == 2


async def test_job_that_an_operation_has_reached_leaves_its_group(stage: Stage) -> None:
    actor = await stage.actor()
    reached, *_ = await add(actor, ['{"tenant": 7}'] * COPIES, {})
    await submit(actor.conn, "cancel", {"args_in": among("tenant", "7")}, {}, hold_jobs=True)
    await actor.conn.execute(
        "INSERT INTO awa.batch_operation_blocks (operation_id, first_id, state)"
        " SELECT id, %s, 'skipped' FROM awa.batch_operations",
        [reached],
    )
    assert await evaluations(actor) == 2


@pytest.mark.parametrize("field", ["args_in", "context_in"])
async def test_other_tenants_start_in_order_among_a_flood(stage: Stage, field: str) -> None:
    actor = await stage.actor()

    async def enqueue(tenant: int, jobs: int) -> list[int]:
        value = {"tenant": tenant}
        return await add(actor, [json.dumps(value)] * jobs, {"_awa_context": value})

    others = []
    for _ in range(4):
        await enqueue(7, 700)
        others += await enqueue(8, 2)
    await create(actor, "hold", **{field: among("tenant", "7")})
    started = []
    for _ in others:  # a claim on a busy machine may run out of time
        started += await actor.claim_ids(10)
    assert started == others
    assert not set(await held(actor)) & set(others)
