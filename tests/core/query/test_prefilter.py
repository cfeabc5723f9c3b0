"""A prefilter never loses a job that its filter matches, and passes few others."""

import base64
import json
import pickle
from datetime import timedelta
from decimal import Decimal
from random import Random

import pytest
from psycopg import sql

from awa.batch.request import unchecked
from awa.core.checks import JOB_ID_MAX
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.query import prefilter
from awa.core.query.filter import NOT_IN_EXCLUSIONS, TIMES, JobFilter
from awa.core.query.finding import suspects, walk
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.sql import ARG_KEY, compile_filter
from awa.core.query.ties import TIES
from awa.core.states import JobState
from tests.batch.kinds.states import jobs_in_every_state
from tests.batch.kit import add_jobs, value
from tests.fixtures.engine import World

pytestmark = [pytest.mark.server, pytest.mark.storage]

TEXTS = ["ada@example.org", "Zoë", "ΟΔΟΣ", 'a "b" c\\d/e', "5%_x", "kilo", "two\nlines", "😀 x"]
NUMBERS = [4321, 4000, 0, -17, 17.5, 0.025]
UNCHECKED = ['{"a": 1e999999}', '{"secret_body":"AA=="}', json.dumps({"a": "x" * 1_100_000})]


def spelt(rng, wanted):
    """Return one of the ways to write a value in JSON."""
    if isinstance(wanted, bool):
        return json.dumps(wanted)
    if not isinstance(wanted, str):
        number, shift = Decimal(str(wanted)), rng.randint(-3, 3)
        exponent = f"{number.scaleb(-shift).normalize():f}{rng.choice('eE')}{shift:+}"
        signed = "-0" if wanted == 0 else str(wanted)
        return rng.choice([signed, f"{number:.4f}", f'"{number:.1f}"', exponent, exponent])
    chars = [json.dumps(char, ensure_ascii=rng.random() < 0.5)[1:-1] for char in wanted]
    at = rng.randrange(len(wanted))
    if rng.random() < 0.5 and wanted[at].isascii():
        chars[at] = f"\\u{ord(wanted[at]):04X}"
    return '"' + "".join(chars).replace("/", rng.choice(["/", "\\/"])) + '"'


def document(rng, wanted):
    other = rng.choice(["1"] * 4 + ['"\\n"', '"\\u0000"', '"\\ud800"', f'"{"x" * 5_000}"'])
    key = rng.choice(['"a"', '"a"', '"a"', '"\\u0061"'])
    return f'{{{key} : {spelt(rng, wanted)}, "b": {other}}}'


def mention(rng, wanted):
    """Return a document with a value in one of the forms that only `anywhere` reads."""
    if isinstance(wanted, str):
        quoted = wanted.replace("@", "%40").replace(" ", "\\n").replace("k", "\N{KELVIN SIGN}")
        wanted = rng.choice([wanted.upper(), f"to\n{wanted}.", quoted])
    inner = f'{{"a": {spelt(rng, wanted)}}}'
    body = base64.b64encode(rng.choice([inner.encode(), pickle.dumps(wanted)])).decode()
    outer = [{"secret_canvas": inner}, {"text": inner}, {"secret_body": body}]
    return rng.choice([inner, inner, *map(json.dumps, outer)])


async def selected(conn, predicate, jobs=None):
    statement = sql.SQL("SELECT j.id FROM {} j WHERE {}").format(
        jobs or sql.SQL("awa.job_places"), predicate.sql
    )
    return {row["id"] for row in await run.rows_of(conn, statement, predicate.params)}


async def passing(conn, given, before_id=JOB_ID_MAX, **options):
    return set(await suspects.in_range(conn, compile_prefilter(given, **options), 1, before_id))


async def test_no_spelling_of_an_argument_is_lost(conn, world):
    rng, values = Random(1), [*TEXTS, *NUMBERS, True]
    documents = [document(rng, wanted) for wanted in values for _ in range(25)]
    for args in [*documents, *(f'{{"in": [{doc}]}}' for doc in documents[::3]), *UNCHECKED]:
        await world.enqueue(args_json=args)
    filters = [
        {"args_in": {"path": "a", "values": [*TEXTS, *NUMBERS]}},
        {"args_in": {"path": "in.0.a", "values": ["Zoë", "ada@example.org", 4000]}},
        {"args_match": "$.a > 17"},
        {"args_match": "$.a.double() > 17"},
        {"args_match": '$.a starts with "x"', "large_args": "include"},
        {"args_contains": {"b": 1}, "exclude": [{"args_match": "$.a > 17"}]},
    ]
    for wanted in values:
        filters += [
            {"args_in": {"path": "a", "values": ["true" if wanted is True else wanted]}},
            {"args_contains": rng.choice([{"a": wanted}, {"a": wanted}, {"in": [{"a": wanted}]}])},
        ]
    for given in map(JobFilter.parse, filters):
        matches = await selected(conn, compile_filter(given))
        assert await passing(conn, given) == matches != set(), given
        matches |= await selected(conn, unchecked.condition(given))
        assert await passing(conn, given, with_unchecked=True) >= matches, given


REMAINS = "SELECT ARRAY(SELECT name::bigint FROM awa.remains_in_jobs(ARRAY[%s], 1, 1000))"
MENTIONS = [
    "UPDATE awa.ready_entries SET args = %s::json WHERE job_id = %s",
    """UPDATE awa.ready_entries SET errors = jsonb_build_array(jsonb_build_object(
           'error', %s::json ->> 'a')) WHERE job_id = %s""",
    """UPDATE awa.ready_entries SET metadata = jsonb_set('{"celery": {"_call": {}}}',
           '{celery,_call,secret_canvas}', to_jsonb(%s::text)) WHERE job_id = %s""",
    "INSERT INTO awa.job_results (value, job_id, slot) VALUES (%s::json, %s, -1)",
    """INSERT INTO awa.celery_results (task_id, is_final, state, expires_at, value, job_id)
       VALUES (gen_random_uuid(), true, 'SUCCESS', now(), convert_to(%s, 'UTF8'), %s)""",
]


@pytest.mark.parametrize("store", MENTIONS, ids=["args", "error", "canvas", "result", "celery"])
async def test_no_mention_is_lost(conn, world, store):
    rng, values = Random(2), [*TEXTS, *NUMBERS]
    documents = [mention(rng, wanted) for wanted in values for _ in range(20)]
    ids = await world.enqueue(len(documents))
    await world.finish(await world.claim(len(ids)))
    await conn.cursor().executemany(store, zip(documents, ids, strict=True))
    found = set()
    for wanted in values:
        given = JobFilter.parse({"anywhere": str(wanted)})
        matches = await selected(conn, compile_filter(given))
        assert await passing(conn, given) == matches, wanted
        assert set(await value(conn, REMAINS, str(wanted))) >= matches, wanted
        found |= matches
    assert len(found) > len(ids) / 5


async def fields_on_jobs_of_every_sort(conn, pool, world):
    """Add jobs in all states and places, and return values for each field."""
    metadata = {"_awa_workflow": 1, "_awa_enqueued_by": 1, "_awa_awaits": {"signals": ["go"]}}
    metadata |= {"a": 1.0, "_awa_context": {"a": "1.00"}}
    ids = await jobs_in_every_state(
        conn, {"a": 1}, tags=["t1"], concurrency_key="key", concurrency_limit=99
    )
    await conn.execute("UPDATE awa.runtimes SET release = 'old' WHERE id <> %s", [world.runtime_id])
    middle = await value(conn, "SELECT clock_timestamp()")
    await world.rotate()
    async with connection(pool) as other, other.transaction():
        await World(other, world.runtime_id).enqueue()  # late: the cursor passes it
        await world.enqueue(4)
        await conn.execute(
            "UPDATE awa.ready_entries SET metadata = %s WHERE job_id > %s",
            [json.dumps(metadata), ids["scheduled"]],
        )
        await world.retry([ids["failed"]])
        await world.move([ids["available"], ids["failed"]], "default")
        first, _running, *others = await world.claim(6)
        await world.finish(others)
        await world.finish([first], "returned")
    cause = await value(conn, "SELECT fingerprint FROM awa.dlq_entries")
    return {
        **{f"{time}_{end}": [middle] for time in TIMES.values() for end in ("gte", "lt")},
        **dict.fromkeys(["kind", "kind_prefix"], ("work",)),
        **dict.fromkeys(["tag", "tag_prefix", "text"], ("t1",)),
        **dict.fromkeys(["tags_any", "tags_all", "tags_none"], (["t1"],)),
        **dict.fromkeys(["concurrency_key", "concurrency_key_prefix"], ("key",)),
        **dict.fromkeys(["attempt_gte", "attempt_lt", "priority"], (1, 2)),
        **dict.fromkeys(["workflow_id", "parent_id"], (1,)),
        **dict.fromkeys(["error_contains", "anywhere"], ("no",)),
        "kinds": [["work"]],
        "queue": ["default"],
        "queues": [["available", "running"]],
        "state": list(JobState),
        "states": [["available", "running"]],
        "ids": [[ids["running"], ids["available"]]],
        "ids_in": ["1-" + "0" * 24],
        "dlq_reason": [await value(conn, "SELECT reason FROM awa.dlq_entries")],
        "error_fingerprint": [cause],
        "args_contains": [{"a": 1}],
        "args_match": ["$.a == 1"],
        "args_in": [{"path": "a", "values": [1]}],
        **dict.fromkeys(["context_in", "metadata_in"], ({"path": "a", "values": [1]},)),
        "is_workflow": [True, False],
        "awaits": ["go"],
        "operation_id": ["3f2a9c1b" * 4],
        "ties": [[name] for name in TIES],
        "ties_none": [["limited", "started"]],
        "release": ["old"],
        "concurrency_keys": [["key"]],
    }


async def test_no_field_loses_a_job_in_any_state(conn, pool, world):
    fields = await fields_on_jobs_of_every_sort(conn, pool, world)
    assert JobFilter.model_fields.keys() - fields == {"exclude", "large_args", "near_matches"}
    filters = [{name: one} for name, values in fields.items() for one in values]
    unsuited = {*NOT_IN_EXCLUSIONS, "ids_in"}
    filters += [{"exclude": [one]} for one in filters if one.keys().isdisjoint(unsuited)]
    last_id = await value(conn, "SELECT max(id) FROM awa.jobs")  # below the newest positions
    for given in map(JobFilter.parse, filters):
        matches = await selected(conn, compile_filter(given, reads_few=True))
        assert await passing(conn, given, last_id + 1) >= matches, given


@pytest.mark.parametrize(("few", "most"), [(99, 99), (0, 99), (0, 1)])
async def test_narrowing_keeps_any_number_of_matches(conn, pool, world, monkeypatch, *, few, most):
    monkeypatch.setattr(suspects, "FEW_JOBS", few)
    monkeypatch.setattr(suspects, "SUSPECTS_MAX_JOBS", most)
    fields = await fields_on_jobs_of_every_sort(conn, pool, world)
    names = ("finalized_at_gte", "finalized_at_lt", "release", "anywhere", "concurrency_key")
    filters = [{name: fields[name][0]} for name in names] + [{"queue": "default", "tag": "t1"}]
    for given in map(JobFilter.parse, filters):
        found = await suspects.narrow(conn, given)
        matches = await selected(conn, compile_filter(given))
        assert await selected(conn, found.predicate, found.jobs) == matches != set(), given


@pytest.mark.parametrize("loaded_max", [0, 10])
async def test_stored_lists_pass_their_jobs(conn, world, monkeypatch, loaded_max):
    monkeypatch.setattr(prefilter, "LOADED_MAX_VALUES", loaded_max)
    (listed,) = await world.enqueue(args_json='{"a": 1}')
    await world.enqueue(args_json='{"a": 2}')
    name = await value(conn, "SELECT awa.store_list('a', '[1]')")
    for fields in ({"ids_in": name}, {"args_in": {"path": "a", "list": name}}):
        assert await passing(conn, JobFilter.parse(fields)) == {listed}


async def test_page_continues_past_suspects_that_do_not_match(conn, world):
    stays, *moved = await world.enqueue(30)
    await world.move(moved, "other")
    jobs = await walk.list_jobs(conn, JobFilter(queue="default"), limit=1)
    assert [job.id for job in jobs] == [stays]


async def test_search_calls_no_function_for_each_job_of_the_history(conn, world):
    jobs = 300
    await add_jobs(conn, jobs, args={"order": 1, "text": "a\nb"})
    await world.finish(await world.claim(jobs))
    tomorrow = await value(conn, "SELECT now()") + timedelta(days=1)
    filters = [
        {"args_in": {"path": "order", "values": [1000]}},
        {"args_in": {"path": "order", "values": range(2, 20)}},
        {"args_contains": {"order": 10}},
        {"args_match": "$.order > 1"},
        {"anywhere": "ada@example.org"},
        {"finalized_at_gte": tomorrow},
        {"concurrency_key": "key"},
        {"ties": ["unique"]},
        {"ties": ["held"]},
    ]
    calls = "SELECT max(calls) FROM pg_stat_xact_user_functions"
    async with conn.transaction():
        await conn.execute("SET LOCAL track_functions = 'all'")
        for given in map(JobFilter.parse, filters):
            assert await walk.list_jobs(conn, given, limit=1) == []
            found = await suspects.narrow(conn, given, with_unchecked=True)
            assert found.predicate.params["suspects"] == "{}"
            assert (await value(conn, calls) or 0) < jobs, given


async def test_many_jobs_are_selected_by_their_end_as_single_ones_are(conn, pool, world):
    await fields_on_jobs_of_every_sort(conn, pool, world)
    ends = "SELECT array_agg(DISTINCT finalized_at) FROM awa.jobs WHERE finalized_at IS NOT NULL"
    for end in await value(conn, ends):
        for bound in ({"finalized_at_gte": end}, {"finalized_at_lt": end}):
            for given in map(JobFilter.parse, (bound, {"exclude": [bound]})):
                of_many = await selected(conn, compile_filter(given, reads_all=True))
                assert of_many == await selected(conn, compile_filter(given)), given


@pytest.mark.parametrize("is_negated", [False, True])
async def test_wide_search_by_end_looks_up_few_attempts(conn, world, monkeypatch, is_negated):
    monkeypatch.setattr(suspects, "FEW_JOBS", 0)
    ids = await add_jobs(conn, 300)
    began = await value(conn, "SELECT now()")
    await world.finish(await world.claim(len(ids)))
    fields = (
        {"exclude": [{"finalized_at_lt": began}]} if is_negated else {"finalized_at_gte": began}
    )
    calls = "SELECT max(calls) FROM pg_stat_xact_user_functions"
    async with conn.transaction():
        await conn.execute("SET LOCAL track_functions = 'all'")
        found = await suspects.narrow(conn, JobFilter.parse(fields))
        assert await selected(conn, found.predicate, found.jobs) == set(ids)
        assert await value(conn, calls) < len(ids)


async def test_inlined_key_of_an_argument_equals_the_result_of_the_function(conn):
    values = [
        *("17", "17.0", "17.50", "1.7e1", "1E2", "-0", "-17", "1e999999", "true", "null"),
        *('"17"', '"17.0"', '"-0"', '"1e2"', '""', '"true"', '"[x"', '"{y"', '"a\\"b\\n"'),
        *('"\\u00e9"', '"\\u0000"', '"\\ud800"', "[1]", '{"b": 1}', json.dumps("x" * 9_000)),
    ]
    documents = [f'{{"a": {value}}}' for value in values] + ["[]", "1", '{"a": 1, "a": 2}']
    statement = f"""
        SELECT j.args::text FROM unnest(%(documents)s::text[]::json[]) j(args)
         WHERE {ARG_KEY} IS DISTINCT FROM awa.listed_key(j.args, %(f_args_in_path)s)"""
    for path in ("a", "a.b", "a.0"):
        params = {"documents": documents, "f_args_in_path": path}
        assert await run.rows_of(conn, statement, params) == []
