"""No rule stops its queue, misses a job that returns, or keeps records for ever."""

import json
import logging

import psycopg
import pytest
from psycopg.types.json import Jsonb

import awa
from awa.batch.preview.preview import preview
from awa.core.query.filter import JobFilter
from awa.monitoring.diagnosing import diagnosis
from awa.rules import maintenance_tasks
from tests.batch import kit as batch
from tests.fixtures.maintenance_tasks import store_retention
from tests.rules.kit import create, end, get, held, take, take_ids

PREDICATES = [
    *("$amount > 100", '$"amount" > 1', "$.a > $limit", "$.* == 1", "$.a.** == 1"),
    *("exists($.a.keyvalue())", "$.a /* b */ == 1", r'$."\x61" == 1', r"$.\u0061 == 1"),
    *("$.a[1,2] == 1", "$.a[$.b] == 1", "$.a > 1e9", "$.a.number() > 1"),
    *("exists($.a ? (@ == $.b))", "exists($.a ? (@ > 1)) && $.b == 2", "$.a[*].b > 1.5"),
    *('$.a == "$b /* .* [1,2] 1e9"', r'$."a\"b" == "\\"', "$.a[1 to last] == 1", "$.é == 1"),
    *('strict $.a like_regex "^a{2}" flag "i"', "$.a.size() * 2 > $.b / 3"),
]
FILTERS = [
    *({"args_match": text} for text in PREDICATES),
    *({"kind": value} for value in (5, ["a"], " ", "a")),
    *({"tags_any": value} for value in ("{a}", [1], [""], [], [["a"]], ["a"])),
    *({"priority": value} for value in (0, 5, "1", 1)),
    *({"created_at_gte": value} for value in ("infinity", "2026-06-01T12:00:00Z")),
    *({"args_contains": value} for value in (5, "a", {"a": None}, [])),
    *({"large_args": value, "kind": "a"} for value in ("no", "include")),
    *({"attempt_gte": 2, "attempt_lt": value} for value in (2, 3)),
    *({"queues": value} for value in ("{a}", ["a"])),
    *({"is_workflow": value} for value in ("yes", False)),
    *({"args_in": {"path": path, "values": [1, "a"]}} for path in ("a.b", "a[0]", "", 5)),
    *({"args_in": {"path": "a", "values": values}} for values in ("a", [None], [[1]])),
    {"run_at_lt": "2026-06-01 12:00"},
]


async def test_sql_and_python_accept_the_same_filters(world):
    for given in FILTERS:
        try:
            JobFilter.parse(given)
            in_python = True
        except awa.ValidationError:
            in_python = False
        try:
            async with world.rolled_back():
                await create(world, "hold", **given)
            in_sql = True
        except psycopg.DataError:
            in_sql = False
        assert in_sql == in_python, given


@pytest.mark.parametrize(
    ("regex", "is_refused"),
    [
        (r'"(.{30,}).*\\1"', True),
        (r'"(a)\u005c1"', True),
        ('"(a{100}){60}"', True),
        (r'"\\1" flag "q"', False),
        (r'"a\\\\1"', False),
        (r'"^(\\d{1,3}\\.){3}(?!0)"', False),
    ],
)
async def test_rules_refuse_regular_expressions_that_take_too_long(world, regex, is_refused):
    text = f"$.a like_regex {regex}"
    (problem,) = await world.fetch("SELECT awa.rule_predicate_problem(%s)", text)
    assert (problem is not None) == is_refused
    if is_refused:
        with pytest.raises(psycopg.DataError):
            await create(world, "hold", args_match=text)


@pytest.mark.parametrize(
    ("predicate", "code"),
    [
        ("$amount > 100", "rule_invalid"),
        (r'$.body like_regex "(.{30,}).*\\1"', "rule_invalid"),
        ('$.body like_regex "(?=.*x)y"', "rule_unevaluated"),
        ("$.a == $.b", "rule_unevaluated"),
    ],
)
async def test_stored_rule_that_cannot_be_evaluated_is_named_and_stops_no_other_job(
    world, caplog, predicate, code
):
    async with world.conn.transaction():  # as an older release has stored it
        await world.conn.execute("ALTER TABLE awa.rules DISABLE TRIGGER check_rule")
        rule = await create(world, "hold", kind="publish", args_match=predicate)
    args = {"body": " ".join(map(str, range(3000))), "a": [1] * 2000, "b": [2] * 2000}
    costly = await world.enqueue(kind="publish", args_json=json.dumps(args))
    other = await world.enqueue(kind="mail")
    assert (await take_ids(world), await held(world)) == (other, costly)
    findings = await diagnosis.examine(world.conn, stale_after_s=60)
    assert [one.code for one in findings if str(rule) in one.title] == [code]
    records = maintenance_tasks.Records()
    with caplog.at_level(logging.WARNING):
        await records.review(world.conn)
        await records.review(world.conn)
    assert caplog.text.count(str(rule)) == 1


async def test_retry_meets_the_cancel_rule_again(world, pool):
    (job,) = await world.enqueue()
    rule = await create(world, "cancel", kind="k")
    assert await take_ids(world) == []
    where = {"state": "cancelled"}
    assert str(rule) in "".join((await preview(world.conn, "retry", where, {}))["warnings"])
    runner = await batch.new_runner(world.conn, pool)
    assert (await batch.operate(world.conn, runner, "retry", {}, where))["processed"] == 1
    assert await take_ids(world) == []
    assert (await world.audit())[job][1] == "cancelled"


@pytest.mark.parametrize(
    ("action", "spec", "place"),
    [
        ("move_queue", {"queue": "slow"}, ("slow", "available", 2)),
        ("set_priority", {"priority": 4}, ("default", "available", 4)),
    ],
)
async def test_retried_dead_letter_is_moved_again(world, pool, action, spec, place):
    await world.conn.execute(
        "INSERT INTO awa.queue_meta (queue, dlq_enabled) VALUES (%s, true)", [place[0]]
    )
    (job,) = await world.enqueue(max_attempts=1)
    await create(world, action, spec, kind="k")
    await world.finish(await take(world) + await take(world, queue="slow"), "failed")
    runner = await batch.new_runner(world.conn, pool)
    back = {"queue": "default", "priority": 2}
    await batch.operate(world.conn, runner, "retry_from_dlq", back, {"kind": "k"})
    await maintenance_tasks.serve(world.conn)
    assert (await world.audit())[job][:3] == place


async def test_permanent_rule_keeps_only_the_records_that_it_needs(world, monkeypatch):
    monkeypatch.setattr(maintenance_tasks, "SHOWN_JOBS", 4)
    monkeypatch.setattr(maintenance_tasks, "DELETE_MAX_ROWS", 7)
    (waiting,) = await world.enqueue(run_at=await world.now(later_s=3600))
    jobs = await world.enqueue(20)
    call = "SELECT awa.create_rule('move_queue', %s, %s, expires_at => 'infinity')"
    (rule,) = await world.fetch(call, Jsonb({"queue": "slow"}), Jsonb({"kind": "k"}))
    await maintenance_tasks.serve(world.conn)
    running, *others = await take(world, queue="slow")
    await world.finish(others)
    for keep_s, kept in ((60, jobs[-4:]), (0, [])):
        await store_retention(world.conn, batch_op_retention_days=keep_s / 86_400)
        records = maintenance_tasks.Records()
        for _ in range(4):
            await records.review(world.conn)
        left = await world.fetch("SELECT ARRAY(SELECT job_id FROM awa.rule_jobs ORDER BY 1)")
        assert left == ([waiting, running.job_id, *kept],)
        assert (await get(world, rule))["affected"] == 21
    await end(world, rule)
    assert (await batch.check_sums(world.conn, rule))["processed"] == 2


async def test_statement_that_has_run_for_long_skips_costly_arguments(world):
    check = "awa.is_too_costly(repeat('x', {}), 8192, NULL)"
    checks = ", ".join(check.format(size) for size in (100, 4000, 9000))
    assert await world.fetch(f"SELECT {checks}") == (False, False, True)
    # The timeout is never armed, because it ends with this statement. But it sets the budget.
    late = "SELECT set_config('statement_timeout', '30ms', true), pg_sleep(0.02) OFFSET 0"
    assert await world.fetch(f"SELECT {checks} FROM ({late}) k") == (False, True, True)
