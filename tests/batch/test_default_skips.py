"""By default, no operation overrides a cancellation or a hold, or merges different tenants' work."""

import json

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request import consequence_counts, wording
from awa.batch.request.records import read
from awa.batch.submit.submit import submit
from tests.batch.kinds.states import add_letters, end, fail
from tests.batch.kit import (
    WORK,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    operate,
    run_to_end,
    undone,
    value,
)
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

WAYS = ("plan", "no plan", "sql")
TO_B = {"queue": "b"}
PER_ORDER = {"per": "arg:order"}


def said(seen):
    return [(each["tie"], each["jobs"], each["skip_reason"]) for each in seen["consequences"]]


async def run(conn, runner, way, kind, spec, *, search=WORK, **options):
    """Run an operation in one of the `WAYS`, and check that its preview has the same numbers."""
    seen = await preview(conn, kind, search, spec)
    if way == "sql":
        call = "SELECT awa.submit_batch_operation(%s, %s, %s)"
        operation_id = await value(conn, call, kind, json.dumps(search), json.dumps(spec))
        await run_to_end(runner)
        done = await check_sums(conn, operation_id)
    else:
        token = seen["plan_token"] if way == "plan" else None
        done = await operate(conn, runner, kind, spec, search, plan_token=token, **options)
    assert (done["total_matched"], done["skipped"]) == (seen["total_matched"], seen["skipped"])
    assert len(seen["sample"]) == done["processed"]
    assert not done["remaining"]
    return seen, done


def check_term(seen, done, term):
    """The preview and the report name the term that includes the skipped jobs."""
    assert [each["only"] for each in seen["consequences"] if each["skip_reason"]] == [term]
    assert term in " ".join(wording.not_changed(done))


async def until_listed(conn, runner, operation):
    while (await read.get(conn, operation["id"]))["state"] != "running":
        await runner.step()


@pytest.mark.parametrize("way", WAYS)
async def test_retry_skips_cancelled_jobs(world, runner, way):
    await fail(world.conn, 2)
    await world.cancel(await add_jobs(world.conn, 3))
    seen, done = await run(world.conn, runner, way, "retry", {})
    assert said(seen) == [("cancelled", 3, "was_cancelled")]
    assert done["totals"] == {"processed": {"changed": 2}, "skipped": {"was_cancelled": 3}}
    check_term(seen, done, "state:cancelled")
    assert await jobs_by(world.conn, "state") == {"available": 2, "cancelled": 3}


@pytest.mark.parametrize("field", ["state", "states", "ties", "ids", "operation_id"])
async def test_retry_takes_cancelled_jobs_that_the_search_names(conn, runner, field):
    ids = await add_jobs(conn, 2)
    cancellation = await operate(conn, runner, "cancel", {}, WORK)
    names = {
        "state": "cancelled",
        "states": ["failed", "cancelled"],
        "ties": ["cancelled"],
        "ids": ids,
        "operation_id": str(cancellation["id"]),
    }
    seen, done = await run(conn, runner, "plan", "retry", {}, search={field: names[field]})
    assert (said(seen), done["processed"]) == ([], 2)


async def test_excluding_another_state_does_not_name_cancelled_jobs(world, runner):
    await world.cancel(await add_jobs(world.conn, 1))
    search = WORK | {"exclude": [{"state": "retryable"}]}
    _, done = await run(world.conn, runner, "no plan", "retry", {}, search=search)
    assert done["totals"] == {"skipped": {"was_cancelled": 1}}


async def test_operation_does_not_name_the_jobs_that_were_cancelled_since(world, runner):
    withdrawn, _ = await fail(world.conn, 2)
    first = await operate(world.conn, runner, "retry", {}, WORK)
    await world.cancel([withdrawn])
    await end(world.conn, "default", "failed")
    search = {"operation_id": str(first["id"])}
    _, done = await run(world.conn, runner, "no plan", "retry", {}, search=search)
    assert done["totals"] == {"processed": {"changed": 1}, "skipped": {"was_cancelled": 1}}


async def test_skipped_cancelled_job_takes_no_unique_key(client, world, runner):
    options = {"kind": "work", "unique_opts": {"by_args": True}}
    await client.cancel(await client.insert({}, **options))
    failed = await client.insert({}, **options)
    await end(world.conn, "default", "failed")
    seen, _ = await run(world.conn, runner, "plan", "retry", {})
    assert said(seen) == [("cancelled", 1, "was_cancelled")]
    assert (await client.get_job(failed.id)).state == "available"


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("kind", "spec", "held"),
    [("move_queue", TO_B, {"queue": "a"}), ("set_priority", {"priority": 1}, {"priority": 2})],
)
async def test_move_skips_the_jobs_that_it_would_release(world, runner, *, way, kind, spec, held):
    bad = {"queue": "a", "tags": ["bad"]}
    await add_jobs(world.conn, 2, **bad)
    await rules.create(world, "hold", tag="bad", **held)
    await rules.serve(world)
    assert len(await rules.held(world)) == 2
    await add_jobs(world.conn, 1, **bad)  # which isn't parked yet
    await add_scheduled(world.conn, 1, **bad)
    good = await add_jobs(world.conn, 3, queue="a")
    seen, done = await run(world.conn, runner, way, kind, spec)
    assert said(seen) == [("held", 4, "held")]
    assert done["totals"] == {"processed": {"changed": 3}, "skipped": {"held": 4}}
    check_term(seen, done, "is:held")
    assert await rules.take_ids(world, queue=spec.get("queue", "a")) == good


@pytest.mark.parametrize("hold_jobs", [False, True])
async def test_move_releases_held_jobs_if_the_search_names_them(world, runner, hold_jobs):
    ids = await add_jobs(world.conn, 2, queue="a")
    await rules.create(world, "hold", queue="a")
    search = {"ids": ids}
    _, done = await run(
        world.conn, runner, "plan", "move_queue", TO_B, search=search, hold_jobs=hold_jobs
    )
    assert done["totals"] == {"skipped": {"held": 2}}
    search = WORK | {"ties": ["held"]}
    seen, _ = await run(
        world.conn, runner, "plan", "move_queue", TO_B, search=search, hold_jobs=hold_jobs
    )
    assert said(seen) == [("held", 2, None)]
    await rules.serve(world)
    assert await rules.take_ids(world, queue="b") == ids


@pytest.mark.parametrize("still_held", [{"kind": "work"}, {"queue": "b"}])
async def test_move_takes_jobs_that_stay_held(world, runner, still_held):
    await add_jobs(world.conn, 2, queue="a")
    await rules.create(world, "hold", queue="a")
    await rules.create(world, "hold", **still_held)
    _, done = await run(world.conn, runner, "plan", "move_queue", TO_B)
    assert (done["processed"], await rules.take(world, queue="b")) == (2, [])


async def test_hold_of_an_operation_is_no_reason_to_skip_a_job(world, runner):
    await add_jobs(world.conn, 2, queue="a")
    await rules.create(world, "hold", queue="a", tag="other")
    _, done = await run(
        world.conn, runner, "plan", "move_queue", TO_B, search={"queue": "a"}, hold_jobs=True
    )
    assert done["processed"] == 2


async def test_move_skips_the_jobs_of_a_hold_that_began_after_its_scan(world, runner):
    await add_jobs(world.conn, 2, queue="a")
    move = await submit(world.conn, "move_queue", WORK, TO_B)
    await until_listed(world.conn, runner, move)
    await rules.create(world, "hold", queue="a")
    await run_to_end(runner)
    assert (await check_sums(world.conn, move["id"]))["totals"] == {"skipped": {"held": 2}}


async def test_announced_skips_outlast_the_hold(world, runner):
    await add_jobs(world.conn, 2, queue="a")
    rule = await rules.create(world, "hold", queue="a")
    token = (await preview(world.conn, "move_queue", WORK, TO_B))["plan_token"]
    move = await submit(world.conn, "move_queue", WORK, TO_B, plan_token=token)
    await rules.end(world, rule)
    await run_to_end(runner)
    assert (await check_sums(world.conn, move["id"]))["totals"] == {"skipped": {"held": 2}}


async def test_sample_finds_that_all_jobs_are_held(world, runner, monkeypatch):
    monkeypatch.setattr(consequence_counts, "SAMPLE_MAX_JOBS", 70)
    await add_jobs(world.conn, 1_000, queue="a")
    await rules.create(world, "hold", queue="a")
    seen = await preview(world.conn, "move_queue", WORK, TO_B)
    done = await operate(
        world.conn, runner, "move_queue", TO_B, WORK, plan_token=seen["plan_token"]
    )
    assert (seen["skipped"], done["skipped"]) == (1_000, 1_000)


async def test_few_held_jobs_among_many_are_counted_exactly(world, monkeypatch):
    monkeypatch.setattr(consequence_counts, "SAMPLE_MAX_JOBS", 70)
    await add_jobs(world.conn, 1_000, queue="a")
    await add_jobs(world.conn, 3, queue="a", tags=["bad"])
    await rules.create(world, "hold", queues=["a"], tag="bad")
    assert (await preview(world.conn, "move_queue", WORK, TO_B))["skipped"] == 3


@pytest.mark.parametrize("kind", ["retry", "retry_from_dlq", "rerun"])
async def test_new_run_in_another_queue_does_not_escape_a_hold(world, runner, kind):
    if kind == "retry_from_dlq":
        await add_letters(world.conn, 1)
    else:
        await add_jobs(world.conn, 1, queue="letters")
        await end(world.conn, "letters", "completed" if kind == "rerun" else "failed")
    await rules.create(world, "hold", queue="letters")
    _, done = await run(world.conn, runner, "no plan", kind, TO_B)
    assert done["totals"] == {"skipped": {"held": 1}}
    _, done = await run(world.conn, runner, "no plan", kind, TO_B, search=WORK | {"ties": ["held"]})
    assert done["processed"] == 1


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    "labels",
    [
        lambda tenant: {"tags": [f"tenant:{tenant}"]},
        lambda tenant: {"metadata": {"_awa_context": {"tenant": tenant}}},
        lambda tenant: {"metadata": {"celery": {"_schema_name": tenant}}},
    ],
    ids=["tags", "context", "header"],
)
async def test_dedupe_keeps_a_job_for_each_tenant(conn, runner, way, labels):
    acme, globex, _, _ = [
        (await add_jobs(conn, 1, args={"order": 1}, **labels(tenant)))[0]
        for tenant in ["acme", "globex"] * 2
    ]
    seen, done = await run(conn, runner, way, "dedupe", PER_ORDER)
    assert said(seen) == [("labelled", 1, "labelled")]
    assert [job["kept"]["id"] for job in seen["sample"]] == [acme, globex]
    assert done["totals"] == {"processed": {"changed": 2}, "skipped": {"labelled": 1}}
    check_term(seen, done, "is:labelled")
    waiting = "SELECT array_agg(id ORDER BY id) FROM awa.jobs WHERE state = 'available'"
    assert await value(conn, waiting) == [acme, globex]
    assert (await undone(conn, runner, done))["processed"] == 2


@pytest.mark.parametrize("way", WAYS)
async def test_dedupe_merges_other_labels_if_the_search_names_them(conn, runner, way):
    for request in ("a", "b", "b"):
        await add_jobs(conn, 1, args={"order": 1}, tags=[f"request:{request}"])
    seen, done = await run(
        conn, runner, way, "dedupe", PER_ORDER, search=WORK | {"ties": ["labelled"]}
    )
    assert (said(seen), done["processed"]) == ([("labelled", 2, None)], 2)


async def test_dedupe_ignores_the_order_of_tags_and_the_metadata_of_awa(conn, runner):
    await add_jobs(conn, 1, args={"order": 1}, tags=["a", "b"])
    await add_jobs(conn, 1, args={"order": 1}, tags=["b", "a"], metadata={"_awa_trace": "t"})
    seen, done = await run(conn, runner, "plan", "dedupe", PER_ORDER)
    assert (said(seen), done["processed"]) == ([], 1)


async def test_dedupe_skips_a_job_that_got_another_tag_after_its_scan(conn, runner):
    _, duplicate = await add_scheduled(conn, 2, args={"order": 1})
    dedupe = await submit(conn, "dedupe", WORK, PER_ORDER)
    await until_listed(conn, runner, dedupe)
    await conn.execute("UPDATE awa.deferred_jobs SET tags = '{x}' WHERE job_id = %s", [duplicate])
    await run_to_end(runner)
    assert (await check_sums(conn, dedupe["id"]))["totals"] == {"skipped": {"labelled": 1}}
