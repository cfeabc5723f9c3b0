"""A limit with a `cost` limits the sum of a number in its jobs."""

import random
from uuid import UUID

import orjson
import psycopg
import pytest
from psycopg.types.json import Jsonb

import awa as package
from awa.core.db import run
from awa.core.engine.working.claim import claim
from awa.queues import read
from tests.fixtures.api import TOKENS, fields_of
from tests.fixtures.statistics import record_minute
from tests.rules.kit import create, end, held, serve, states, take, take_ids, tenant

pytestmark = pytest.mark.storage

RATE = {"rate_limit": 100, "rate_period_seconds": 3600}
QUOTA = RATE | {"cost": "arg:tokens"}
CREATE = """SELECT awa.create_rule('limit', %s, '{"kind": "k"}')"""


async def costing(world, *costs, queue="default", **options):
    """Enqueue a job for each cost, and return their ids."""
    ids = []
    for cost in costs:
        ids += await world.enqueue(1, queue, args_json=orjson.dumps({"tokens": cost}), **options)
    return ids


async def wait(world, minutes=61):
    await world.conn.execute(
        "UPDATE awa.rule_starts SET at = at - make_interval(mins => %s)", [minutes]
    )


async def used(world):
    return (await world.fetch("SELECT coalesce(sum(cost), 0)::float8 FROM awa.rule_starts"))[0]


@pytest.mark.parametrize("swept", [False, True])
async def test_rate_limits_the_sum_and_keeps_the_order(world, swept):
    jobs = await costing(world, 40, 50, 30, 5, 65, 1)
    await create(world, "limit", QUOTA, kind="k")
    if swept:
        await serve(world)
    assert await take_ids(world) == jobs[:2]
    await wait(world, 59)
    assert await take_ids(world) == []
    await wait(world, 2)
    assert await take_ids(world) == jobs[2:5]
    await world.audit()


async def test_job_without_a_usable_number_costs_one(world):
    unusable = (None, "many", -5, True, [7], {"a": 7}, "NaN", "1e9", "", "9" * 2_000)
    jobs = await costing(world, *unusable) + await world.enqueue()
    jobs += await world.enqueue(args_json=b'{"tokens": 1e999999}')
    await create(world, "limit", QUOTA, kind="k")
    assert (await take_ids(world), await used(world)) == (jobs, len(jobs))


@pytest.mark.parametrize(
    ("cost", "options", "expected"),
    [
        ("arg:tokens", {"args_json": b'{"tokens": 2.25}'}, 2.25),
        ("arg:tokens", {"args_json": b'{"tokens": 0}'}, 0),
        ("arg:tokens", {"args_json": b'{"tokens": "12"}'}, 12),
        ("arg:tokens", {"args_json": b'{"tokens": 1e30}'}, 1e30),
        ("arg:tokens", {"args_json": rb'{"tokens": 7, "text": "\u0000"}'}, 7),
        ("arg:a.b", {"args_json": b'{"a": {"b": 8}, "text": "%s"}' % (b"x" * 1_100_000)}, 8),
        ("tag:size", {"tags": ["other", "size:9"]}, 9),
        ("meta:usage.bytes", {"metadata": {"usage": {"bytes": 10}}}, 10),
        ("context:size", {"metadata": {"_awa_context": {"size": 11}}}, 11),
    ],
    ids=["fraction", "zero", "text", "huge", "nul", "large-args", "tag", "meta", "context"],
)
async def test_cost_is_read_from_any_value(world, cost, options, expected):
    await create(world, "limit", RATE | {"cost": cost}, kind="k")
    await world.enqueue(**options)
    assert (len(await take(world)), await used(world)) == (1, expected)


async def test_job_above_the_quota_starts_alone_in_an_empty_period(world):
    jobs = await costing(world, 1, 500, 1)
    await create(world, "limit", QUOTA, kind="k")
    for job in jobs:
        assert await take_ids(world) == [job]
        await wait(world)
    assert await world.fetch("SELECT count(*) FROM awa.rule_reservations") == (0,)


@pytest.mark.parametrize("per", [{}, {"per": "tag:tenant"}], ids=["whole", "per"])
@pytest.mark.parametrize("small", [{}, {"queue": "other"}, {"priority": 1}], ids=str)
async def test_small_jobs_dont_starve_a_large_one(world, small, per):
    await create(world, "limit", QUOTA | per, kind="k")
    await costing(world, 10)
    await take(world)
    (large,) = await costing(world, 95)
    started = await take_ids(world)
    for _ in range(4):
        await costing(world, 10, **small)
        await wait(world, 20)
        started += await take_ids(world, queue=small.get("queue", "default"))
        started += await take_ids(world)
    assert started[:1] == [large]


async def test_worker_for_other_kinds_leaves_the_reserved_quota(world):
    await create(world, "limit", QUOTA, queue="default")
    await costing(world, 10)
    await take(world)
    (large,) = await costing(world, 95)
    await take(world)
    await costing(world, 10, kind="small")
    await serve(world)
    await wait(world)
    await world.conn.execute("SELECT awa.let_through('default', 10, '{small}')")
    assert len(await held(world)) == 2
    assert await take_ids(world) == [large]


@pytest.mark.parametrize("cause", ["cancelled", "paused", "unserved", "held"])
async def test_job_that_cannot_start_gives_up_its_reservation(world, client, cause):
    await create(world, "limit", QUOTA, kind="k")
    await costing(world, 10)
    (large,) = await costing(world, 95)
    await take(world)
    small = await costing(world, 10, queue="other")
    assert await take_ids(world, queue="other") == []
    if cause == "cancelled":
        await client.cancel(large)
    elif cause == "paused":
        await client.pause_queue("default")
    elif cause == "held":
        await create(world, "hold", queue="default")
        await serve(world)
    else:
        await world.conn.execute(
            "UPDATE awa.rule_reservations SET renewed_at = now() - '11 s'::interval"
        )
    assert await take_ids(world, queue="other") == small


async def test_each_value_has_its_own_quota(world):
    of_a = await costing(world, 70, 70, **tenant("a"))
    of_b = await costing(world, 60, 40, 1, **tenant("b"))
    await create(world, "limit", QUOTA | {"per": "tag:tenant"}, kind="k")
    assert await take_ids(world) == of_a[:1] + of_b[:2]
    await wait(world)
    assert sorted(await take_ids(world)) == of_a[1:] + of_b[2:]


@pytest.mark.parametrize("quota_is_first", [False, True])
async def test_two_rules_limit_requests_and_tokens(world, quota_is_first):
    costs = (1, 1, 1, 60, 60, 1, 1, 1)
    waiting = dict(zip(await costing(world, *costs), costs, strict=True))
    specs = [RATE | {"rate_limit": 3}, QUOTA]
    for number, spec in enumerate(reversed(specs) if quota_is_first else specs):
        await world.conn.execute(  # limits apply in the order of their ids
            "INSERT INTO awa.rules (id, action, spec, filter) VALUES (%s, 'limit', %s, %s)",
            [UUID(int=number + 1), Jsonb(spec), Jsonb({"kind": "k"})],
        )
    for _ in range(4):
        period = [waiting.pop(job) for job in await take_ids(world) + await take_ids(world)]
        assert len(period) <= 3
        assert sum(period) <= 100
        await wait(world)
    assert waiting == {}


async def test_max_running_still_counts_jobs(world):
    jobs = await costing(world, 30, 30, 30, 30)
    await create(world, "limit", QUOTA | {"max_running": 2}, kind="k")
    running = await take(world)
    assert len(running) == 2
    await world.finish(running)
    assert await take_ids(world) == jobs[2:3]


async def test_expired_job_takes_no_quota(world):
    await costing(world, 100, metadata={"_awa_expires": "2020-01-01T00:00:00Z"})
    (job,) = await costing(world, 100)
    await create(world, "limit", QUOTA, kind="k")
    assert (job in await take_ids(world), await used(world)) == (True, 100)


async def test_observing_quota_reports_the_values_above_it(world):
    jobs = await costing(world, 60, 60, **tenant("a")) + await costing(world, 60, **tenant("b"))
    await create(world, "limit", QUOTA | {"per": "tag:tenant", "observe": True}, kind="k")
    assert (await take_ids(world), await states(world)) == (jobs, {"a": "limited"})


async def test_starts_of_the_previous_release_cost_one_each(world):
    rule = await create(world, "limit", RATE, kind="k")
    await world.enqueue(30)
    await take(world)
    await world.conn.execute("UPDATE awa.rule_starts SET cost = NULL, cost_total = NULL")
    await world.conn.execute("UPDATE awa.rules SET spec = %s", [Jsonb(QUOTA)])
    jobs = await costing(world, 35, 35, 1)
    assert await take_ids(world, 1) + await take_ids(world) == jobs[:2]
    await end(world, rule)
    assert await take_ids(world) == jobs[2:]
    assert await world.fetch("SELECT count(*) FROM awa.rule_reservations") == (0,)


async def test_concurrent_claim_cannot_spend_the_same_quota(world, connect):
    first, second = await costing(world, 60) + await costing(world, 60, queue="other")
    await create(world, "limit", QUOTA, kind="k")
    other = await connect()
    async with other.transaction():
        claimed = await claim(other, "default", 1, world.runtime_id, None)
        assert [job.job_id for job in claimed.jobs] == [first]
        assert await take_ids(world, queue="other") == []
    assert await take_ids(world, queue="other") == []
    await wait(world)
    assert await take_ids(world, queue="other") == [second]


@pytest.mark.parametrize("seed", range(4))
async def test_random_jobs_stay_within_the_quota_and_all_start(world, seed):
    """Compare with a model of the period, which a step moves on by a quarter."""
    chance = random.Random(seed)
    await create(world, "limit", QUOTA | {"per": "tag:tenant"}, kind="k")
    if seed % 2:
        await create(world, "limit", RATE | {"rate_limit": 5}, kind="k")
    waiting, starts = {}, []
    for step in range(200):
        for _ in range(chance.randrange(4) if step < 15 else 0):
            cost, name = chance.choice((0, 1, 2.5, 10, 40, 100, 250)), chance.choice("ab")
            options = tenant(name) | {"priority": chance.choice((1, 2))}
            (job,) = await costing(world, cost, queue=chance.choice("xy"), **options)
            waiting[job] = name, cost
        if chance.random() < 0.3:
            await serve(world)
        for queue in chance.sample("xy", 2):
            for job in await take_ids(world, chance.choice((1, 10)), queue):
                name, cost = waiting.pop(job)
                starts.append((step, name, cost))
                period = [one for at, of, one in starts if of == name and at > step - 4 and one]
                assert sum(period) <= 100 or len(period) == 1, starts
        await wait(world, 15)
        if step > 15 and not waiting:
            break
    assert waiting == {}
    await world.audit()


async def test_python_and_sql_refuse_the_same_costs(client, conn):
    wrong = ["kind", "tokens", 7, "arg:", "meta:_awa_call", "arg:token", "arg:card_number"]
    wrong += ["arg:tokens.secret", "context:apiToken", "arg:tokensecret.pin"]
    specs = [(RATE | {"cost": cost}, "cost") for cost in wrong] + [
        ({"max_running": 5, "cost": "arg:n"}, "cost"),
        (RATE | {"rate_limit": 1_000_001}, "rate_limit"),
        (QUOTA | {"rate_limit": 10**15 + 1}, "rate_limit"),
    ]
    for spec, field in specs:
        with pytest.raises(package.ValidationError) as refused:
            await client.create_rule("limit", spec, {"kind": "k"})
        assert [one.field for one in refused.value.fields] == [field], spec
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            await conn.execute(CREATE, [Jsonb(spec)])
    for cost in ("arg:tokens", "arg:maxTokens", "meta:usage.input_tokens", "arg:token_count"):
        spec = RATE | {"cost": cost, "rate_limit": 10**12}
        await client.create_rule("limit", spec, {"kind": "k"})
        await conn.execute(CREATE, [Jsonb(spec)])


async def test_misspelt_cost_is_refused_with_the_right_name(client, world):
    await costing(world, 5, 6)
    typo = RATE | {"cost": "arg:tokns"}
    rule = await client.create_rule("limit", RATE, {"kind": "k"})
    for call in (
        client.preview_rule("limit", typo, "kind:k"),
        client.create_rule("limit", typo, "kind:k"),
        client.change_rule(rule["id"], spec=typo),
    ):
        with pytest.raises(package.ValidationError, match="use arg:tokens") as refused:
            await call
        assert [one.field for one in refused.value.fields] == ["cost"]
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="they have arg:tokens"):
        await world.conn.execute(CREATE, [Jsonb(typo)])
    with pytest.raises(package.ValidationError, match="hidden"):
        await client.change_rule(rule["id"], spec=RATE | {"cost": "arg:pin"})
    preview = await client.preview_rule("limit", RATE | {"cost": "arg:weight"}, "kind:k")
    assert any("no number for arg:weight (2 of 2)" in text for text in preview["warnings"])


async def test_change_keeps_the_cost_unless_it_is_given(client, world):
    jobs = await costing(world, 90, 90, 90)
    rule = (await client.create_rule("limit", QUOTA, {"kind": "k"}))["id"]
    await world.finish(await take(world))
    raised = RATE | {"rate_limit": 200}
    assert (await client.change_rule(rule, spec=raised))["spec"] == QUOTA | raised
    running = await take(world)
    assert [job.job_id for job in running] == jobs[1:2]
    await world.finish(running)
    counted = RATE | {"rate_limit": 3}
    assert (await client.change_rule(rule, spec=counted | {"cost": None}))["spec"] == counted
    assert await take_ids(world) == jobs[2:]


async def test_declared_rule_has_a_cost(database_url, world):
    async with package.AsyncClient(database_url) as client:
        client.declare_rule("tokens", "limit", QUOTA, "kind:k")
        await client.start(["idle"], roles={"worker"})
        jobs = await costing(world, 60, 60)
        assert await take_ids(world) == jobs[:1]


async def test_preview_has_the_cost_and_the_time(client, world):
    await costing(world, 50, 50, 50, 900, None, **tenant("a"))
    await costing(world, 100, **tenant("b"))
    whole = await client.preview_rule("limit", QUOTA, "kind:k")
    expected = {"total": 1151, "above_quota": 1, "least_seconds": 3 * 3600, "exact": True}
    assert whole["cost"] == expected
    split = await client.preview_rule("limit", QUOTA | {"per": "tag:tenant"}, "kind:k")
    assert split["cost"] == expected | {"least_seconds": 2 * 3600}
    assert "cost" not in await client.preview_rule("limit", RATE | {"cost": "arg:args.0"}, "kind:k")


async def test_estimates_use_the_cost(world):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"mail": 10}'""")
    await costing(world, *[25] * 13, queue="mail")
    await create(world, "limit", QUOTA, kind="k")
    await record_minute(world, "mail", 6_000)
    assert (await read.detail(world.conn, "mail"))["empty_in_s"] == 3 * 3600
    for _ in ("in their lane", "held"):
        rows = await run.rows(world.conn, "figures/limited_jobs", {"max_rows": 99, "lane_rows": 99})
        assert [row["rate_limit"] for row in rows] == [4]
        await serve(world)
    await create(world, "limit", QUOTA | {"rate_limit": 10**12}, kind="big")
    await costing(world, 10**11, queue="mail", kind="big")
    assert (await read.detail(world.conn, "mail"))["runnable"].jobs == 1


def test_command_line_sets_changes_and_removes_the_cost(awa):
    assert awa("enqueue", "--kind", "k", "--args", '{"tokens": 250}').code == 0
    limit = ("rule", "limit", "kind:k", "--rate", "100/h", "--cost", "arg:tokens")
    assert "cost 250 in total" in awa(*limit, "--preview").out
    rule = awa("--json", *limit, "--yes").document
    assert rule["spec"] == QUOTA
    assert "arg:tokens" in awa("events").out
    change = ("--json", "rule", "change", rule["id"])
    assert awa(*change, "--rate", "5/h").document["spec"] == QUOTA | {"rate_limit": 5}
    assert awa(*change, "--cost", "off").document["spec"] == RATE | {"rate_limit": 5}


async def test_http_takes_a_cost(new_api):
    api = new_api(tokens=TOKENS, token="operator")
    body = {"action": "limit", "spec": QUOTA, "filter": {"kind": "k"}}
    path = f"/api/rules/{(await api.post('/api/rules', json=body)).json()['id']}"
    assert (await api.patch(path, json={"spec": RATE})).json()["spec"] == QUOTA
    assert fields_of(await api.patch(path, json={"spec": RATE | {"cost": "arg:pin"}})) == {"cost"}
    assert (await api.patch(path, json={"spec": RATE | {"cost": None}})).json()["spec"] == RATE


async def test_console_sets_keeps_and_removes_the_cost(console, world):
    await costing(world, 250)
    texts = {"limit.rate": "100/h", "limit.cost": "arg:tokens"}
    form = await console.get("/rules/new", q="kind:k", action="limit", **texts)
    await console.send(form, "/rules/new")
    (rule,) = await world.fetch("SELECT id FROM awa.rules")
    for fields, spec in (({}, QUOTA), ({"cost": ""}, RATE)):
        await console.send(await console.get(f"/rules/{rule}"), "/change", **fields)
        assert await world.fetch("SELECT spec FROM awa.rules") == (spec,)
