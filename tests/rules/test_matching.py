"""A filter means the same in a claim as in a preview and a scan."""

import random
from datetime import timedelta

import pytest
from psycopg.errors import InvalidParameterValue

from awa.core.db import run
from awa.core.query.filter import NOT_IN_EXCLUSIONS, JobFilter
from awa.core.query.sql import compile_filter
from awa.rules import service
from awa.rules.defining.actions import REFUSED_FIELDS
from tests.rules.kit import create, get, held, on, sweep_again, take_ids

KINDS, QUEUES, TAGS = ["mail", "mail_2", "Map%"], ["a", "b"], ["t:1", "t:2", "u"]
KEYS = ["k:1", "k:2", "%", None, None]


def values(pick, times, fingerprint):
    def some(names):
        return pick.sample(names, pick.randint(1, 2))

    fields = {
        "kind": pick.choice(KINDS),
        "kinds": some(KINDS),
        "kind_prefix": pick.choice(["mail", "Ma", "m_"]),
        "queue": pick.choice(QUEUES),
        "queues": some(QUEUES),
        "priority": pick.randint(1, 2),
        "tag": pick.choice(TAGS),
        "tags_any": some(TAGS),
        "tags_all": some(TAGS),
        "tags_none": some(TAGS),
        "tag_prefix": pick.choice(["t:", "u", "%"]),
        "concurrency_key": pick.choice(KEYS[:3]),
        "concurrency_keys": some(KEYS[:3]),
        "concurrency_key_prefix": pick.choice(["k:", "%"]),
        "text": pick.choice(["MAIL", "ma t:1", "p%", "_ b", " u "]),
        "attempt_gte": pick.randint(0, 1),
        "attempt_lt": pick.randint(2, 3),
        "created_at_gte": pick.choice(times[:10]).isoformat(),
        "created_at_lt": pick.choice(times[10:]).isoformat(),
        "run_at_gte": pick.choice(times[:10]).isoformat(),
        "run_at_lt": pick.choice(times[10:]).isoformat(),
        "error_contains": pick.choice(["Timeout: slow", "other"]),
        "error_fingerprint": fingerprint,
        "args_contains": {"n": pick.randint(1, 3)},
        "args_match": pick.choice(["$.n > 1", "exists($.missing)", "$.missing == 1"]),
        "args_in": {"path": "n", "values": pick.sample([0, 1, "2", 3], 2)},
        "context_in": {"path": "n", "values": pick.sample([0, "1.0", "2"], 2)},
        "metadata_in": {"path": "is.even", "values": ["true"]},
        "large_args": "include",
        "near_matches": "ignore",
        "ties": some(["labelled", "labelled", "later"]),
        "ties_none": some(["labelled", "child", "unique"]),
        "workflow_id": 1_000,
        "is_workflow": pick.choice([True, False]),
    }
    negated = pick.sample([name for name in fields if name not in NOT_IN_EXCLUSIONS], 2)
    return fields | {"exclude": [{name: fields[name]} for name in negated]}


async def test_rules_select_the_jobs_that_the_compiled_filter_selects(world):
    pick = random.Random(7)
    for number in range(60):
        labels = {"_awa_context": {"n": number % 3}, "is": {"even": number % 2 == 0}}
        if number % 4 == 0:
            labels["is.even"] = labels.pop("is")["even"]
        await world.enqueue(
            queue=pick.choice(QUEUES),
            kind=pick.choice(KINDS),
            priority=pick.randint(1, 2),
            tags=pick.sample(TAGS, pick.randint(0, 2)) or None,
            args_json=f'{{"n": {number % 4}}}',
            metadata=[{"_awa_workflow": True}, labels, None, labels, None][number % 5],
            **(
                {"concurrency_key": key, "concurrency_limit": 60}
                if (key := KEYS[number % 5])
                else {}
            ),
        )
    await world.conn.execute(
        "INSERT INTO awa.workflow_steps (id, workflow_id, type, key, children)"
        " VALUES (1, 1000, 'children', 'a#1', '{[5,25)}')"
    )
    for _ in range(2):
        error = {"kind": "Timeout", "error": "slow"}
        await world.finish(await world.claim(8, "a"), "retried", error=error, delay_s=0)
        await world.promote(await world.now() + timedelta(seconds=1))
    times, fingerprint = await world.fetch(
        "SELECT array_agg(created_at ORDER BY created_at),"
        " max(awa.error_fingerprint(errors -> -1)) FILTER (WHERE errors <> '[]') FROM awa.jobs"
    )
    fields = list(values(pick, times, fingerprint))
    assert {*fields, *REFUSED_FIELDS} == set(JobFilter.model_fields)
    selective = 0
    filters = [
        {name: values(pick, times, fingerprint)[name] for name in names}
        for names in [[name] for name in fields] + [pick.sample(fields, 3) for _ in range(40)]
    ]
    single = [given for given in filters[: len(fields)] if min(given) not in NOT_IN_EXCLUSIONS]
    for given in filters + [{"exclude": [given]} for given in single]:
        predicate = compile_filter(JobFilter.parse(given))
        query = f"SELECT j.id FROM awa.jobs j WHERE {predicate.sql.as_string()} ORDER BY 1"
        wanted = [row["id"] for row in await run.rows_of(world.conn, query, predicate.params)]
        async with world.rolled_back():
            await create(world, "hold", **given)
            await sweep_again(world)
            assert await held(world) == wanted, given
        selective += 0 < len(wanted) < 60
    assert selective > 30


UNREADABLE = ['{"n": "text"}', '{"n": 1e999999}', '{"n": "\\u0000"}']


@pytest.mark.parametrize("action", ["hold", "cancel"])
async def test_job_that_cant_be_evaluated_is_held_by_a_hold_and_left_alone_by_others(world, action):
    odd = [(await world.enqueue(args_json=args))[0] for args in UNREADABLE]
    odd += await world.enqueue(args_json='{"n": 5, "text": "' + "x" * 1_100_000 + '"}')
    await world.enqueue(args_json='{"n": 5}')
    small = await world.enqueue(args_json='{"n": 0}')
    rule = await create(world, action, args_match="$.n > 1")
    assert await take_ids(world) == (small if action == "hold" else odd + small)
    assert (await get(world, rule))["unevaluated"] == 4
    jobs, _ = await service.jobs_page(on(world.conn), rule)
    assert [job["job_id"] for job in jobs if job["problem"] == "unevaluated"] == odd


@pytest.mark.parametrize(
    ("action", "spec", "filter"),
    [
        ("explode", {}, {"kind": "k"}),
        ("hold", {"queue": "x"}, {"kind": "k"}),
        ("limit", {}, {"kind": "k"}),
        ("limit", {"max_running": "2"}, {"kind": "k"}),
        ("limit", {"max_running": 1.5}, {"kind": "k"}),
        ("limit", {"rate_limit": 5}, {"kind": "k"}),
        ("set_priority", {"priority": 5}, {"kind": "k"}),
        ("move_queue", {"queue": ""}, {"kind": "k"}),
        ("hold", {}, {"knid": "k"}),
        ("hold", {}, {"kind": None}),
        ("hold", {}, {"kinds": []}),
        ("hold", {}, {"kinds": [None]}),
        ("hold", {}, {"queues": "a"}),
        ("hold", {}, {"ids": [1]}),
        ("hold", {}, {"states": ["available"]}),
        ("hold", {}, {"priority": "high"}),
        ("hold", {}, {"created_at_gte": "soon"}),
        ("hold", {}, {"args_match": "$.a >"}),
        ("hold", {}, {"exclude": {"kind": "k"}}),
        ("hold", {}, {"exclude": ["k"]}),
        ("hold", {}, {"exclude": [{}]}),
        ("hold", {}, {"exclude": [{"knid": "k"}]}),
        ("hold", {}, {"exclude": [{"priority": "high"}]}),
        ("hold", {}, {"exclude": [{"ties": ["held"]}]}),
        ("hold", {}, {"exclude": [{"state": "available"}]}),
        ("hold", {}, {"exclude": [{"args_match": "$.a >"}]}),
    ],
)
async def test_sql_cant_store_a_rule_that_a_claim_cant_apply(world, action, spec, filter):
    with pytest.raises(InvalidParameterValue):
        await create(world, action, spec, **filter)


async def test_hold_on_arguments_doesnt_claim_to_leave_large_ones_out(client):
    rule = await client.create_rule("hold", {}, {"args_contains": {"customer": 7}})
    (about_large,) = [text for text in rule["warnings"] if "very large" in text]
    assert "are held" in about_large
