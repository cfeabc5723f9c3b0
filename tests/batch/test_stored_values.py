"""Filters and specs stay valid when PostgreSQL rewrites their numbers."""

import pytest
from psycopg.types.json import Jsonb

import awa
from awa.batch.request.plan import ParsedOperation
from tests.batch.kit import operate, run_to_end, value

NUMBERS = [1e16, 1e19, -1e19, 1e21, 1e23, 1.7976931348623157e308, 5e-324, -0.0, 2**64 - 1]


@pytest.mark.parametrize("numbers", [NUMBERS, [1e18, 1e300] * 4_000], ids=["edges", "growing"])
async def test_stored_filters_and_specs_keep_their_meaning(conn, numbers):
    where = {"args_contains": {"n": numbers}}
    specs = {"edit_args": {"set": {"n": numbers}}, "signal": {"name": "go", "payload": numbers}}
    for kind, spec in specs.items():
        ParsedOperation.parse(kind, where, spec)
        stored = await value(conn, "SELECT %s", Jsonb([where, spec]))
        parsed = ParsedOperation.parse(kind, *stored)
        again = [parsed.filter.to_json(), parsed.spec.to_json()]
        assert await value(conn, "SELECT %s = %s", Jsonb(again), Jsonb(stored))


def test_filter_refuses_tuples_that_would_be_too_deep_as_lists():
    nested = ()
    for _ in range(70):
        nested = (nested,)
    with pytest.raises(awa.ValidationError, match="nested"):
        awa.JobFilter.parse({"args_contains": [nested]})


async def test_operations_and_rules_select_by_a_huge_float(database_url, conn, runner, console):
    where, spec = {"args_contains": {"n": 1e21}}, {"set": {"m": 1e22}}
    async with awa.AsyncClient(database_url) as client:
        for number in (1e21, 1e21, 2e21):
            await client.insert({"n": number}, kind="transfer")
        token = (await client.preview_batch_operation("edit_args", spec, where))["plan_token"]
        first = await operate(conn, runner, "edit_args", spec, where, plan_token=token, max_jobs=1)
        rest = await client.continue_batch_operation(first["id"])
        await run_to_end(runner)
        assert len(await client.list_jobs({"args_contains": spec["set"]})) == 2
        undo = await client.undo_batch_operation(rest["id"], where)
        await run_to_end(runner)
        assert (await client.get_batch_operation(undo["id"]))["processed"] >= 1
        rule = await client.create_rule("hold", {}, where)
        assert len(await client.list_jobs({"ties": ["held"]})) == 2
    for path in (f"/operations/{first['id']}", f"/rules/{rule['id']}"):
        assert "1e+21" in (await console.get(path)).text
