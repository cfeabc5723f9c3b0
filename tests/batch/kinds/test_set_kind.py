"""The kind `set_kind`: states, unique keys, unknown kinds, rules, and its undo."""

import orjson
import pytest
from psycopg.types.json import Jsonb

import awa
from awa.batch.preview.preview import preview
from awa.batch.request.records import read
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from awa.core.engine.inserting import unique
from awa.core.errors import ValidationError
from awa.core.options import check_unique_opts
from tests.batch.kinds.states import end, jobs_in_every_state
from tests.batch.kit import add_jobs, jobs_by, operate, pictures, undone, value
from tests.fixtures.engine import World, new_job
from tests.rules import kit as rules

pytestmark = pytest.mark.usefixtures("no_failed_chunks")

WORK, NEW = {"kind": "work"}, {"kind": "new"}
ARGS = {"n": 1, "note": "a"}


async def findings(conn, where, spec):
    seen = await preview(conn, "set_kind", where, spec)
    return seen["warnings"][len(seen["consequences"]) :]


async def describe(conn, kind, unique_opts):
    statement = "INSERT INTO awa.task_keys (kind, unique_opts) VALUES (%s, %s)"
    await conn.execute(statement, [kind, Jsonb(unique_opts)])


async def is_taken(conn, kind, unique_opts, args=ARGS):
    job = new_job(kind, orjson.dumps(args), unique_opts=check_unique_opts(unique_opts))
    return await unique.holder(conn, job) is not None


async def test_only_the_kind_changes_and_the_undo_restores_it(conn, runner):
    ids = await jobs_in_every_state(conn, ARGS)
    changed = [ids[s] for s in ("failed", "cancelled", "retryable", "dead letter", "available")]
    changed.append(ids["scheduled"])
    before = await pictures(conn)
    assert (await preview(conn, "set_kind", WORK, NEW))["total_matched"] == 7  # one is running
    done = await operate(conn, runner, "set_kind", NEW, WORK)
    assert await pictures(conn) == [job | NEW if job["id"] in changed else job for job in before]
    assert await value(conn, "SELECT kind FROM awa.dlq_entries") == "new"
    assert (await read.items_page(conn, done["id"]))[0][0]["before"] == WORK
    seen = await preview_undo(conn, done["id"])
    assert (seen["total_matched"], seen["sample"][0]["before"]) == (6, WORK)
    assert seen["warnings"] == []
    back = await undone(conn, runner, done)
    assert await pictures(conn) == before
    assert await value(conn, "SELECT kind FROM awa.dlq_entries") == "work"
    assert (await undone(conn, runner, back))["processed"] == 6
    again = await operate(conn, runner, "set_kind", NEW, NEW)
    assert again["totals"] == {"skipped": {"noop": 6}}


@pytest.mark.parametrize(
    ("opts", "described"),
    [
        ({}, None),
        ({"by_args": False, "by_queue": True}, None),
        ({"by_args": ["n"]}, "new"),
        ({"by_args": ["n"], "by_period": 900_000_000}, "work"),
    ],
)
async def test_unique_key_follows_the_kind(conn, runner, opts, described):
    await add_jobs(conn, 1, args=ARGS, unique_opts=opts)
    if described:
        await describe(conn, described, opts)
    assert await findings(conn, WORK, NEW) == []
    done = await operate(conn, runner, "set_kind", NEW, WORK)
    assert [await is_taken(conn, kind, opts) for kind in ("work", "new")] == [False, True]
    await undone(conn, runner, done)
    assert [await is_taken(conn, kind, opts) for kind in ("work", "new")] == [True, False]


async def test_jobs_whose_new_key_is_held_keep_their_kind_and_never_fail_the_operation(
    conn, runner
):
    enqueue = (
        "SELECT awa.enqueue(%s, json_build_object('n', n), unique_opts => '{}')"
        " FROM generate_series(1, %s) n"
    )
    await conn.execute(enqueue, ["new", 60])
    await conn.execute(enqueue, ["work", 61])
    done = await operate(conn, runner, "set_kind", NEW, WORK)
    assert done["state"] == "completed"
    assert done["totals"] == {"errored": {"unique_conflict": 60}, "processed": {"changed": 1}}
    assert await is_taken(conn, "work", {}, {"n": 1})


async def test_key_fits_the_job_if_a_rename_and_an_edit_are_undone_in_their_order(conn, runner):
    await add_jobs(conn, 1, args=ARGS, unique_opts={})
    renamed = await operate(conn, runner, "set_kind", NEW, WORK)
    edited = await operate(conn, runner, "edit_args", {"set": {"n": 2}}, NEW)
    await undone(conn, runner, renamed)
    assert await is_taken(conn, "work", {}, ARGS | {"n": 2})
    await undone(conn, runner, edited)
    assert await is_taken(conn, "work", {})
    assert await value(conn, "SELECT count(*) FROM awa.unique_keys") == 1


async def test_calls_of_the_new_task_replace_a_renamed_debounced_job(conn, runner, database_url):
    async def handler(product: str, version: int): ...

    async with awa.AsyncClient(database_url) as client:
        debounce = awa.Debounce(key="{product}", seconds=3600)
        old, new = (client.task(kind=kind, debounce=debounce)(handler) for kind in ("work", "new"))
        first, second = await old.enqueue("a", 1), await old.enqueue("b", 1)
        done = await operate(conn, runner, "set_kind", NEW, WORK)
        assert (await new.enqueue("a", 2)).id == first.id
        assert (await old.enqueue("b", 2)).id != second.id
    assert (await undone(conn, runner, done))["totals"] == {
        "skipped": {"changed_since": 1},
        "errored": {"unique_conflict": 1},
    }


async def test_undo_skips_jobs_that_have_run_or_were_renamed_again(conn, runner):
    _, renamed, same = await add_jobs(conn, 3)
    done = await operate(conn, runner, "set_kind", NEW, WORK)
    await end(conn, "default", "retried")
    await operate(conn, runner, "set_kind", {"kind": "newer"}, {"ids": [renamed]})
    seen = await preview_undo(conn, done["id"])
    assert ([job["id"] for job in seen["sample"]], seen["ineligible"]) == (
        [same],
        {"changed_since": 2},
    )
    await undone(conn, runner, done)
    assert await jobs_by(conn, "kind") == {"work": 1, "new": 1, "newer": 1}


async def test_returned_jobs_start_at_once_if_a_worker_knows_their_new_kind(conn, runner):
    world = await World.on(conn)
    await conn.execute("""UPDATE awa.runtimes SET kinds = '{new}', queues = '{"default": 1}'""")
    ids = await add_jobs(conn, 2)
    await world.return_unknown(delay_s=3600)
    (warning,) = await findings(conn, WORK, {"kind": "neww"})
    assert "Did you mean 'new'?" in warning
    await operate(conn, runner, "set_kind", {"kind": "neww"}, WORK)
    assert await world.claim_ids() == []
    await operate(conn, runner, "set_kind", NEW, {"kind": "neww"})
    assert [(job.job_id, job.kind) for job in await world.claim()] == [(id_, "new") for id_ in ids]


async def test_rules_judge_held_jobs_by_their_new_kind(conn, runner):
    world = await World.on(conn)
    first, second = await add_jobs(conn, 2)
    rule = await rules.create(world, "hold", kind="work")
    await rules.create(world, "hold", kind="stopped")
    assert await rules.take_ids(world) == []
    (warning,) = await findings(conn, WORK, NEW)
    assert str(rule) in warning
    await operate(conn, runner, "set_kind", NEW, {"ids": [first]}, hold_jobs=True)
    await operate(conn, runner, "set_kind", {"kind": "stopped"}, {"ids": [second]})
    await rules.serve(world)
    assert await rules.take_ids(world) == [first]


async def test_preview_names_mixed_kinds_schedules_and_keys_that_cannot_follow(conn):
    await add_jobs(conn, 1, args=ARGS, unique_opts={"by_args": ["n"]})
    await add_jobs(conn, 1, kind="other", unique_opts={"key": "has no kind"})
    await conn.execute(
        "INSERT INTO awa.cron_jobs (name, app, cron_expr, timezone, missed, args, options)"
        """ VALUES ('nightly', 'a', '0 9 * * *', 'UTC', 'coalesce', '{}', '{"kind": "work"}')"""
    )
    kinds, keys, schedule = await findings(conn, {"queue": "default"}, NEW)
    assert "other, work" in kinds
    assert "For 1 job, the unique key" in keys
    assert "awa cron show nightly" in schedule


async def test_preview_counts_dynamic_schedules_and_gives_their_command(conn, client):
    await add_jobs(conn, 1)
    for n in range(7):
        await client.set_cron_job(f"r-{n}", "@daily", {}, kind="work")
    (schedules,) = await findings(conn, WORK, NEW)
    assert schedules.startswith("7 schedules")
    assert schedules.endswith("awa cron change --kind work --to-kind new")


@pytest.mark.parametrize("spec", [{}, {"kind": ""}, {"kind": None}, {"kind": "a\n"}, {"kind": 1}])
async def test_invalid_kinds_are_refused(conn, spec):
    with pytest.raises(ValidationError) as refused:
        await submit(conn, "set_kind", WORK, spec)
    assert [problem.field for problem in refused.value.fields] == ["kind"]
