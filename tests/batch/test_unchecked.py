"""A filter evaluates all arguments that it can, and previews and results count the other jobs."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request import wording
from awa.core.fleet.gather import as_databases
from awa.core.query.filter import LARGE_ARGS_WARNING
from awa.rules import service as rules
from tests.batch.kit import operate, value

READABLE = [
    '{"customer": 17}',
    r'{"customer": 17, "text": "page\u0000break \\u0000"}',
    r'{"customer": 17, "text": "\ud83d alone, \udc00 too, \ud83d\ude00 both"}',
]
UNREADABLE = ['{"secret_body":"gASVAA=="}', '{"customer": 17, "text": "%s"}' % ("x" * 1_100_000)]
FILTERS = [
    {"args_contains": {"customer": 17}},
    {"args_match": "$.customer == 17"},
    {"args_in": {"path": "customer", "values": [17]}},
]


@pytest.mark.parametrize("kind", ["cancel", "erase"])
@pytest.mark.parametrize("where", FILTERS, ids=lambda where: next(iter(where)))
async def test_jobs_are_matched_or_counted(conn, runner, world, kind, where):
    for args in [*READABLE, *UNREADABLE, '{"customer": 18}']:
        await world.enqueue(queue="mail", args_json=args)
    await world.enqueue(queue="other", args_json=UNREADABLE[0])
    where = where | {"queue": "mail"}
    seen = await preview(conn, kind, where, {})
    done = await operate(conn, runner, kind, {}, where)
    assert (seen["total_matched"], seen["unchecked"]) == (done["processed"], done["unchecked"])
    assert (done["processed"], done["unchecked"]) == ((4, 1) if kind == "erase" else (3, 2))
    assert wording.left_out(done)[0] in seen["warnings"]
    assert await value(conn, "SELECT count(*) FROM awa.unchecked_jobs") == 0


async def test_huge_numbers_and_values_of_another_type_are_counted(conn, world):
    for args in ('{"amount": 250}', '{"amount": "250"}', '{"amount": 250, "n": 1e999999}', "{}"):
        await world.enqueue(args_json=args)
    compared = await preview(conn, "cancel", {"args_match": "$.amount > 100"}, {})
    contained = await preview(conn, "cancel", {"args_contains": {"amount": 250}}, {})
    assert (compared["total_matched"], compared["unchecked"]) == (1, 2)
    assert (contained["total_matched"], contained["unchecked"]) == (1, 1)


@pytest.mark.parametrize(
    ("action", "spec", "outcome"),
    [("hold", {}, "are held"), ("limit", {"max_running": 1}, "of 1 job, and leaves it out")],
)
async def test_preview_of_a_rule_says_what_becomes_of_them(conn, world, action, spec, outcome):
    await world.enqueue(args_json=UNREADABLE[0])
    seen = await rules.preview(as_databases(conn), action, spec, FILTERS[0])
    text = " ".join(seen["warnings"])
    assert (outcome in text, "leaves it out" in text) == (True, action == "limit")


async def test_submission_mentions_large_arguments_only_if_no_preview_counted_them(client, world):
    await world.enqueue(args_json=READABLE[0])
    confirmed = await client.bulk.submit(await client.bulk.cancel(FILTERS[0], preview=True))
    unpreviewed = await client.submit_batch_operation("cancel", {}, FILTERS[0])
    assert LARGE_ARGS_WARNING not in confirmed.get("warnings", ())
    assert LARGE_ARGS_WARNING in unpreviewed["warnings"]
