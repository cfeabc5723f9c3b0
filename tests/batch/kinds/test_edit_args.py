"""The kind `edit_args`: paths, states, keys, exact undo and hidden values."""

import json
from typing import Any

import pytest

from awa.batch.kinds.edit_args import EditArgs
from awa.batch.preview.preview import preview
from awa.batch.request import wording
from awa.batch.request.records import read
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.engine.inserting.task_keys import publish_keys
from awa.core.errors import Forbidden, ValidationError
from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, masking
from awa.core.tasks.task import Tasks
from tests.batch.kinds.states import end, jobs_in_every_state
from tests.batch.kit import Conn, add_jobs, claim_jobs, operate, pictures, rows, undone, value
from tests.fixtures.engine import new_job

WORK = {"kind": "work"}
NEW = {"set": {"bucket": "new"}}


async def texts(conn: Conn) -> list[str]:
    return [job["args"] for job in await pictures(conn)]


@pytest.mark.parametrize(
    ("spec", "cases"),
    [
        (
            NEW,
            {
                '{"z": 1e2, "bucket": "old", "a": -0.0}': '{"z":1e2,"bucket":"new","a":-0.0}',
                '{"nul":"a\\u0000b"}': '{"nul":"a\\u0000b","bucket":"new"}',
                '{ "bucket" : "\\u006eew" }': "noop",
                "[1]": "not_editable",
            },
        ),
        (
            {"set": {"a.b": None, "rows.1.n": 2}},
            {
                '{"a":null,"rows":[0,{"n":1}]}': '{"a":{"b":null},"rows":[0,{"n":2}]}',
                '{"a":"text","rows":[0,{}]}': "not_editable",
                '{"rows":[]}': "not_editable",
            },
        ),
        (
            {"rename": {"a.b": "c"}, "remove": ["x.y", "rows.0"]},
            {
                '{"a":{"b":[1.0]},"c":0,"x":{"y":1}}': '{"a":{},"c":[1.0],"x":{}}',
                '{"rows":[1, 2]}': '{"rows":[2]}',
                '{"a": 1, "x": "y"}': "noop",
            },
        ),
        ({"rename": {"a": "b"}, "set": {"a": 2}}, {'{"a":1}': '{"b":1,"a":2}'}),
    ],
)
async def test_only_the_named_paths_change_and_the_undo_restores_the_text(
    conn: Conn, runner: Runner, spec: Any, cases: dict[str, str]
) -> None:
    await enqueue_many(conn, [new_job("work", text) for text in cases])
    seen = await preview(conn, "edit_args", WORK, spec)
    assert seen["noop"] == list(cases.values()).count("noop")
    done = await operate(conn, runner, "edit_args", spec, WORK)
    items, _ = await read.items_page(conn, done["id"])
    edited = await texts(conn)
    outcomes = [item["reason"] or text for item, text in zip(items, edited, strict=True)]
    assert outcomes == list(cases.values())
    assert seen["sample"][0]["new_args"] == json.loads(edited[0])
    assert items[0]["before"] == {"args": json.loads(next(iter(cases)))}
    back = await undone(conn, runner, done)
    assert await texts(conn) == list(cases)
    await undone(conn, runner, back)
    assert await texts(conn) == edited


async def test_waiting_and_unsuccessful_jobs_change_and_keep_everything_else(
    conn: Conn, runner: Runner
) -> None:
    ids = await jobs_in_every_state(conn, {"bucket": "old"})
    before = await pictures(conn)
    left = {ids[state] for state in ("running", "completed", "recorded", "waiting_external")}
    seen = await preview(conn, "edit_args", WORK, NEW)
    assert seen["ineligible"] == {"completed": 2, "waiting_external": 1}
    assert seen["sample"][0]["changes"] == [{"path": "bucket", "before": "old", "after": "new"}]
    done = await operate(conn, runner, "edit_args", NEW, WORK, plan_token=seen["plan_token"])
    assert done["totals"] == {"processed": {"changed": 6}, "skipped": {"claimed": 1}}
    new = {"args": '{"bucket":"new"}'}
    assert await pictures(conn) == [job if job["id"] in left else job | new for job in before]
    assert await value(conn, "SELECT job_id FROM awa.dlq_entries") == ids["dead letter"]
    seen = await preview_undo(conn, done["id"])
    assert seen["total_matched"] == 6
    assert seen["sample"][0]["changes"] == [{"path": "bucket", "before": "new", "after": "old"}]
    await undone(conn, runner, done, plan_token=seen["plan_token"])
    assert await pictures(conn) == before


async def test_undo_skips_jobs_that_ran_or_were_edited_again(conn: Conn, runner: Runner) -> None:
    _, edited, moved = await add_jobs(conn, 3, args={"bucket": "old"})
    done = await operate(conn, runner, "edit_args", NEW, WORK)
    await end(conn, "default", "failed")
    await operate(conn, runner, "edit_args", {"set": {"n": 1}}, {"ids": [edited]})
    await operate(conn, runner, "move_queue", {"queue": "other"}, {"ids": [moved]})
    assert (await preview_undo(conn, done["id"]))["ineligible"] == {"changed_since": 2}
    back = await undone(conn, runner, done)
    assert back["totals"] == {"processed": {"changed": 1}, "skipped": {"changed_since": 2}}


async def holders(conn: Conn, args: Any, **options: Any) -> list[int]:
    """Return the job that an insert of these arguments ends up as."""
    unique = options.pop("unique_opts") | {"on_conflict": "ignore"}
    return await add_jobs(conn, 1, args=args, unique_opts=unique, **options)


@pytest.mark.parametrize("unique", [{"by_args": True}, {"by_args": ["bucket"], "by_period": 10**8}])
async def test_unique_keys_follow_and_conflicts_leave_the_job(
    conn: Conn, runner: Runner, unique: Any
) -> None:
    tasks = Tasks()
    tasks.add(dict, lambda job: None, kind="work", unique_opts=unique)
    await publish_keys(conn, tasks)
    first = await holders(conn, {"bucket": "a"}, unique_opts=unique)
    second = await holders(conn, {"bucket": "b"}, unique_opts=unique)
    seen = await preview(conn, "edit_args", WORK, NEW)
    assert (seen["skipped"], len(seen["warnings"])) == (1, 1)
    done = await operate(conn, runner, "edit_args", NEW, WORK)
    assert done["totals"] == {"processed": {"changed": 1}, "errored": {"unique_conflict": 1}}
    assert await holders(conn, {"bucket": "new"}, unique_opts=unique) == first
    assert await holders(conn, {"bucket": "b"}, unique_opts=unique) == second
    assert await value(conn, "SELECT count(*) FROM awa.unique_keys") == 2
    await undone(conn, runner, done)
    assert await holders(conn, {"bucket": "a"}, unique_opts=unique) == first
    assert await value(conn, "SELECT count(*) FROM awa.unique_keys") == 2


async def test_concurrency_keys_follow_the_template_of_the_task(conn: Conn, runner: Runner) -> None:
    tasks = Tasks()
    tasks.add(dict, lambda job: None, kind="work", concurrency_key="in-{bucket}")
    await publish_keys(conn, tasks)
    keyed = {"concurrency_key": "in-old", "concurrency_limit": 1}
    admitted, parked, stays = await add_jobs(conn, 3, args={"bucket": "old"}, **keyed)
    places = "SELECT jsonb_object_agg(key, job_id) FROM awa.concurrency_admissions"
    done = await operate(conn, runner, "edit_args", NEW, {"ids": [admitted, parked]})
    assert await value(conn, places) == {"in-new": admitted, "in-old": stays}
    await undone(conn, runner, done)
    assert await value(conn, places) == {"in-old": stays}
    assert [job.job_id for job in await claim_jobs(conn, "default", 5)] == [stays]


async def test_preview_names_the_keys_that_cannot_follow(conn: Conn, runner: Runner) -> None:
    args = {"bucket": "old"}
    await add_jobs(conn, 1, args=args, unique_opts={"by_args": ["bucket"]})
    await add_jobs(conn, 1, args=args, unique_opts={"key": "needs no arguments"})
    await add_jobs(conn, 2, args=args, concurrency_key="old", concurrency_limit=1)
    unique, concurrency = (await preview(conn, "edit_args", WORK, NEW))["warnings"]
    assert "1 job, the unique key" in unique
    assert "2 jobs, the concurrency key" in concurrency
    keys = "SELECT * FROM awa.unique_keys, awa.concurrency_admissions"
    before = await rows(conn, keys)
    assert (await operate(conn, runner, "edit_args", NEW, WORK))["processed"] == 4
    assert await rows(conn, keys) == before


@pytest.mark.parametrize(
    "spec",
    [
        {"set": {"auth.password": "hunter3"}},
        {"set": {"auth": {"password": "hunter3"}}},
        {"rename": {"auth.password": "note"}},
        {"rename": {"pw": "token"}, "remove": ["auth.password"]},
    ],
)
async def test_hidden_values_stay_hidden(conn: Conn, runner: Runner, spec: Any) -> None:
    args = {"auth": {"password": "hunter2"}} | ({"pw": "hunter4"} if "remove" in spec else {})
    await add_jobs(conn, 1, args=args)
    with masking(DEFAULT_MASK, searchable=False), pytest.raises(Forbidden):
        await preview(conn, "edit_args", WORK, spec)
    with masking(DEFAULT_MASK, searchable=True):
        seen = await preview(conn, "edit_args", WORK, spec)
    assert ("is hidden" in str(seen["warnings"])) == (spec == {"rename": {"auth.password": "note"}})
    done = await operate(conn, runner, "edit_args", spec, WORK)
    with masking(DEFAULT_MASK, searchable=False):
        shown = [
            seen,
            wording.headline(await read.get(conn, done["id"])),
            await read.operations_page(conn),
            await read.items_page(conn, done["id"]),
            await read.items(conn, done["id"], 0, 1_000, with_jobs=True),
            await preview_undo(conn, done["id"]),
        ]
    assert "hunter" not in str(shown)
    assert "digest" not in str(shown)


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({}, "set"),
        ({"set": {"a..b": 1}}, "set"),
        ({"set": {"a": 1, "a.b": 2}}, "set"),
        ({"set": {"a": float("nan")}}, "set"),
        ({"set": {"a": "\0"}}, "set"),
        ({"set": {"a": MASKED}}, "set"),
        ({"set": "a=1"}, "set"),
        ({"set": {"a": 1}, "remove": ["a"]}, "remove"),
        ({"rename": {"a": "b", "b": "c"}}, "rename"),
    ],
)
async def test_invalid_specs_are_refused(conn: Conn, spec: Any, field: str) -> None:
    with pytest.raises(ValidationError) as refused:
        await submit(conn, "edit_args", WORK, spec)
    assert [problem.field for problem in refused.value.fields] == [field]


def test_a_form_needs_no_json() -> None:
    form = {
        "set": 'to=Smith, Ada, n=3, zip=007, text="3, x=y", at.rows=[1, 2]',
        "remove": "a, b.c",
        "rename": "1=2",
    }
    assert EditArgs.parse_form(form).to_json() == {
        "set": {"to": "Smith, Ada", "n": 3, "zip": "007", "text": "3, x=y", "at.rows": [1, 2]},
        "remove": ["a", "b.c"],
        "rename": {"1": "2"},
    }
    for text in ("bucket", "a=1, a=2", 'a="open', "{"):
        with pytest.raises(ValidationError):
            EditArgs.parse_form({"set": text})


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ('{"a":1,"b":"ä"}', '{"a":2,"b":"ä"}'),
        ('{"b":{"a":1},"a":1}', '{"b":{"a":1},"a":2}'),
        ('{"b":{"a":1}}', '{"b":{"a":1},"a":2}'),
        ('{"b":{"a":1},"\\u0061":1}', '{"b":{"a":1},"a":2}'),
        ('{"a":1,"a":1}', '{"a":2,"a":2}'),
        ('{"a" : 1}', '{"a":2}'),
        ('{"b":"ä}"}', '{"b":"ä}","a":2}'),
        ('{"b":1} ', '{"b":1,"a":2}'),
        ('{"b":"a"}', '{"b":"a","a":2}'),
        ('{"\\u0061":1}', '{"a":2}'),
        ("{}", '{"a":2}'),
        ("{ }", '{"a":2}'),
    ],
)
async def test_only_the_key_at_the_path_is_set(conn: Conn, before: str, after: str) -> None:
    assert await value(conn, "SELECT awa.json_with(%s::json, '{a}', '2')::text", before) == after
