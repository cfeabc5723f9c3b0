"""A report names the jobs that it has left, and its suggestions change only those."""

import asyncio
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.report import taken
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.query.redaction.masking import Mask, hidden_in_output
from awa.core.query.searching import search
from tests.batch.kit import WORK, add_jobs, new_runner, operate, run_to_end, undone, value
from tests.batch.ordering import confirmed, delayed, finish, now, stalled
from tests.fixtures.maintenance_tasks import store_retention

pytestmark = pytest.mark.storage

SOURCE = "batch/cli/render.py"
TOMORROW = datetime.now(UTC) + timedelta(days=1)
ACME = {"queue": "email", "tags": ["acme"], "args": {"tenant": "acme", "region": "eu"}}
# A job that the search excludes for each of its terms.
OTHERS = [
    {"queue": "sms"},
    {"tags": ["globex"]},
    {"tags": ["acme", "vip"]},
    {"args": {"tenant": "globex", "region": "eu"}},
    {"args": {"tenant": "acme", "region": "us"}},
    {"kind": "invoice"},
    {"priority": 3},
    {"run_at": TOMORROW + timedelta(days=9)},
]
SEARCH = (
    'queue:email kind:work tag:acme -tag:vip args:{"tenant":"acme","region":"eu"} priority:2 '
    f"run:<{(TOMORROW + timedelta(days=1)):%Y-%m-%dT%H:%MZ}"
)
TAKERS = {
    "queue": ("move_queue", {"queue": "slow"}),
    "kind": ("set_kind", {"kind": "renamed"}),
    "removed tag": ("remove_tags", {"tags": ["acme"]}),
    "added tag": ("add_tags", {"tags": ["vip"]}),
    "argument": ("edit_args", {"set": {"region": "asia"}}),
    "priority": ("set_priority", {"priority": 4}),
    "time": ("reschedule", {"shift_seconds": 30 * 86_400}),
}
EMAIL = {"queue": "email"}
EVERYTHING = {"queues": ["email", "sms"]}


def filter_of(text):
    return search.parse(text, now=datetime.now(UTC)).filter.to_json()


@pytest.fixture
def printed(bare, follow):
    async def run(line):
        ran = await asyncio.to_thread(bare, *shlex.split(line))
        assert ran.code == 0, ran.err
        return ran.out

    return run


async def add_tenants(conn):
    """Return the jobs of `SEARCH`, and add others that differ from them in one value."""
    meant = await add_jobs(conn, 3, **ACME)
    for difference in OTHERS:
        await add_jobs(conn, 1, **ACME | difference)
    return meant


async def overtaken(conn, runner, own, other, state="pending"):
    """Preview and submit an operation, and let another one go first."""
    operation = await delayed(conn, runner, await confirmed(conn, *own, priority=4), state)
    await submit(conn, *other, priority=1)
    await run_to_end(runner)
    return await finish(conn, runner, operation)


@pytest.mark.parametrize("state", ["pending", "running"])
@pytest.mark.parametrize("field", TAKERS)
async def test_report_offers_only_the_jobs_that_were_taken_from_its_search(
    *, conn, runner, printed, follow, field, state
):
    meant = await add_tenants(conn)
    kind, spec = TAKERS[field]
    own = ("cancel", filter_of(SEARCH), {})
    cancel = await overtaken(conn, runner, own, (kind, EVERYTHING, spec), state)
    assert cancel["processed"] == 0
    report = await printed(f"bulk watch {cancel['id']}")
    assert report.startswith(f"3 jobs still wait in {spec.get('queue', 'email')}")
    await follow(report, "To cancel them too", source=SOURCE, changes=meant, runner=runner)
    assert await taken.of(conn, cancel) == []


async def test_suggestion_keeps_the_terms_that_are_still_true(conn, runner):
    await add_jobs(conn, 2, **ACME)
    own = ("cancel", filter_of(SEARCH), {})
    cancel = await overtaken(conn, runner, own, ("edit_args", WORK, {"set": {"region": "asia"}}))
    (unfinished,) = await taken.of(conn, cancel)
    suggested = unfinished.follow_up.filter.to_json()
    assert suggested.pop("operation_id")
    assert suggested == filter_of(SEARCH) | {"args_contains": {"tenant": "acme"}}


async def test_jobs_that_two_operations_have_changed_are_found(conn, runner, printed, follow):
    meant = await add_tenants(conn)
    cancel = await delayed(
        conn, runner, await confirmed(conn, "cancel", filter_of(SEARCH), {}, priority=4), "pending"
    )
    await operate(conn, runner, "move_queue", {"queue": "slow"}, EVERYTHING, priority=1)
    await operate(conn, runner, "remove_tags", {"tags": ["acme"]}, WORK, priority=1)
    await finish(conn, runner, cancel)
    report = await printed(f"bulk show {cancel['id']}")
    await follow(report, "To cancel them too", source=SOURCE, changes=meant, runner=runner)


async def test_report_follows_an_operation_that_resumes(conn, runner):
    await add_jobs(conn, 3, queue="email")
    move = await stalled(conn, runner, "move_queue", {"queue": "email"}, {"queue": "slow"})
    await control.pause(conn, move["id"])
    cancel = await operate(conn, runner, "cancel", {}, {"queue": "email"}, max_jobs=1)
    assert await taken.of(conn, cancel) == []
    await control.resume(conn, move["id"])
    await finish(conn, runner, move)
    (unfinished,) = await taken.of(conn, cancel)
    assert unfinished.fact.startswith("2 jobs still wait in slow")


@pytest.mark.parametrize(("last_queue", "field"), [("email", "operation_id"), ("sms", "ids")])
async def test_search_is_offered_only_if_an_active_operation_will_mix_in_no_other_job(
    conn, runner, last_queue, field
):
    await add_jobs(conn, 60, queue="email")
    await add_jobs(conn, 1, queue=last_queue)
    move = await submit(conn, "move_queue", WORK, {"queue": "slow"}, max_rows_per_second=20)
    while not (await now(conn, move))["processed"]:
        await runner.step()
    await control.pause(conn, move["id"])
    (unfinished,) = await taken.of(conn, await operate(conn, runner, "cancel", {}, EMAIL))
    assert unfinished.follow_up.filter.given().keys() == {field}


async def test_hidden_search_is_neither_counted_nor_repeated(conn, runner):
    await add_jobs(conn, 2, queue="email", args={"password": "hunter2"})
    own = ("cancel", EMAIL | {"args_contains": {"password": "hunter2"}}, {})
    cancel = await overtaken(conn, runner, own, ("move_queue", EMAIL, {"queue": "slow"}))
    token = hidden_in_output.set(Mask.of("password"))
    try:
        (unfinished,) = await taken.of(conn, await now(conn, cancel))
    finally:
        hidden_in_output.reset(token)
    assert unfinished.fact.startswith("Some jobs may be left")
    assert unfinished.follow_up is None


async def test_jobs_that_no_search_selects_are_offered_in_parts(
    conn, runner, printed, follow, monkeypatch
):
    monkeypatch.setattr(taken, "NAMED_MAX_JOBS", 2)
    meant = await add_tenants(conn)
    move = ("move_queue", EVERYTHING, {"queue": "slow"})
    cancel = await overtaken(conn, runner, ("cancel", filter_of(SEARCH), {}), move)
    for lead, part in (("To cancel the first 2", meant[:2]), ("To cancel it too", meant[2:])):
        report = await printed(f"bulk show {cancel['id']}")
        await follow(report, lead, source=SOURCE, changes=part, runner=runner)


async def test_job_whose_concurrency_key_was_removed_is_found(conn, runner):
    await add_jobs(conn, 2, concurrency_key="acme", concurrency_limit=1)
    own = ("cancel", {"concurrency_key": "acme"}, {})
    other = ("set_concurrency", WORK, {"limit": None})
    (unfinished,) = await taken.of(conn, await overtaken(conn, runner, own, other))
    assert unfinished.fact.startswith("2 jobs")


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("cancel", {"reason": "it's over", "running": True}),
        ("reschedule", {"shift_seconds": 110.0}),
        ("add_tags", {"tags": ["a", "b c"]}),
        ("edit_args", {"set": {"to": "x, y", "n": 1}}),
        ("set_priority", {"priority": 1}),
    ],
)
async def test_button_makes_the_same_change_to_the_taken_jobs(conn, runner, console, kind, spec):
    meant = await add_tenants(conn)
    move = ("move_queue", {"queue": "email"}, {"queue": "slow"})
    first = await overtaken(conn, runner, (kind, filter_of(SEARCH), spec), move)
    page = await console.get(f"/operations/{first['id']}")
    assert "3 jobs still wait in slow" in page.one(id="taken").text
    assert not page.says("100 %")
    answer = await console.send(page, "/check#check", 200 if kind == "edit_args" else 303)
    if kind != "edit_args":
        answer = await console.follow(answer.location)
    await console.send(answer, "/operations/new")
    await run_to_end(runner)
    last = "SELECT {} FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT 1"
    assert await value(conn, last.format("spec")) == first["spec"]
    changed = "SELECT array_agg(job_id ORDER BY job_id) FROM awa.batch_operation_items"
    assert await value(conn, f"{changed} WHERE operation_id = ({last.format('id')})") == meant


async def test_report_of_a_fleet_adds_up_the_taken_jobs(two, printed, follow, answering):
    meant = [two.enqueue("eu"), two.enqueue("us")]
    await printed("bulk move queue:email --to slow --operation-priority 1 --yes")
    answering("2", "y")  # let the move take the jobs
    await printed("bulk cancel queue:email --operation-priority 4")
    await follow.finish_operations()
    two.enqueue("us")
    cancel = (await printed("bulk list")).split("cancel")[0].split()[-1]
    report = await printed(f"bulk show {cancel}")
    assert report.startswith("2 jobs still wait in slow")
    await follow(report, "To cancel them too", source=SOURCE, changes=meant)


async def add_failed(world, queue, bucket):
    ids = await add_jobs(world.conn, 2, queue=queue, args={"bucket": bucket, "tenant": "acme"})
    await world.finish(await world.claim(queue=queue), "failed", error={"error": "HTTP 404"})
    return ids


@pytest.mark.parametrize("queues", [("plain",), ("dead",), ("plain", "dead")])
@pytest.mark.parametrize(
    ("kind", "spec"), [("edit_args", {"set": {"bucket": "new"}}), ("set_kind", {"kind": "new"})]
)
async def test_report_of_a_repair_offers_the_retry_of_its_jobs(
    *, world, conn, runner, printed, follow, console, kind, spec, queues
):
    await printed("dlq keep dead")
    meant = [job for queue in queues for job in await add_failed(world, queue, "old")]
    await add_failed(world, "plain", "new")
    repair = await operate(conn, runner, kind, spec, filter_of("kind:work arg:bucket=old"))
    report = await printed(f"bulk show {repair['id']}")
    page = await console.get(f"/operations/{repair['id']}")
    assert "HTTP 404" not in report
    assert not page.says("HTTP 404")
    assert shlex.quote(page.form("/operations/new#check").fields["q"]) in report
    await follow(report, "To retry", source=SOURCE, changes=meant, runner=runner)
    assert "To retry" not in await printed(f"bulk show {repair['id']}")


async def test_job_that_fails_again_after_its_repair_counts_as_failed(world, conn, runner, printed):
    await add_failed(world, "plain", "old")
    repair = await operate(conn, runner, "edit_args", {"set": {"bucket": "b"}}, {"queue": "plain"})
    # The tests' runner is ahead of the database's clock.
    await conn.execute("UPDATE awa.batch_operations SET finalized_at = clock_timestamp()")
    await operate(conn, runner, "retry", {}, {"queue": "plain"})
    await world.finish(await world.claim(queue="plain"), "failed", error={"error": "HTTP 500"})
    report = await printed(f"bulk show {repair['id']}")
    assert "2: HTTP 500" in report
    assert "To retry" not in report


async def test_undone_repair_offers_no_retry(world, conn, runner, printed):
    await add_failed(world, "plain", "old")
    repair = await operate(conn, runner, "edit_args", {"set": {"bucket": "b"}}, {"queue": "plain"})
    await undone(conn, runner, repair)
    assert "To retry" not in await printed(f"bulk show {repair['id']}")


async def test_menu_of_a_cause_has_the_changes_for_its_states(world, console):
    await add_failed(world, "plain", "old")
    page = await console.get("/queues/plain")
    links = " ".join(link for link in page.links() if "cause%3A" in link)
    assert "op_kind=edit_args" in links
    assert "op_kind=discard" in links
    assert "op_kind=move_queue" not in links


@pytest.mark.parametrize(
    ("kind", "spec", "start", "days"),
    [("cancel", {}, "started_at", 2), ("move_queue", {"queue": "slow"}, "finalized_at", 90)],
)
async def test_report_says_until_when_the_leader_keeps_what_an_undo_needs(
    *, conn, pool, printed, console, kind, spec, start, days
):
    await add_jobs(conn, 1)
    await store_retention(conn, failed_retention_hours=48)
    runner = await new_runner(conn, pool)
    operation = await operate(conn, runner, kind, spec, WORK)
    assert operation["undo_until"] == operation[start] + timedelta(days=days)
    words = f"until {operation['undo_until'].astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    assert words in await printed(f"bulk watch {operation['id']}")
    assert (await console.get(f"/operations/{operation['id']}")).says(words)


async def test_undo_period_follows_a_retention_that_was_shortened(conn, pool, printed):
    await add_jobs(conn, 1)
    operation = await operate(conn, await new_runner(conn, pool), "cancel", {}, WORK)
    await store_retention(conn, failed_retention_hours=48)
    until = (operation["started_at"] + timedelta(days=2)).astimezone(UTC)
    assert f"until {until:%Y-%m-%d %H:%M} UTC" in await printed(f"bulk watch {operation['id']}")
