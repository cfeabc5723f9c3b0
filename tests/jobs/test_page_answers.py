"""The pages explain why jobs wait and where they run, sort their tables, and offer changes."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import awa
from awa.core.units.formatting import STATES
from awa.dead_letters import service as dead_letters
from awa.jobs import live_status, pages, table
from awa.monitoring.diagnosing import diagnosis, queue_findings
from awa.queues import service
from tests.fixtures.engine import World
from tests.fixtures.failures import fail
from tests.fixtures.pages import Visit, Visitor
from tests.fixtures.reading import Page
from tests.fixtures.site import SETTINGS
from tests.fixtures.statistics import record_minute
from tests.fixtures.waiting import eventually
from tests.jobs.slow_handler import slow


def names(page: Page) -> list[str]:
    return [next(cell.all("a")).text for cell in page.all("th", class_="name")]


async def test_job_and_queue_explain_the_wait(console: Visitor, visit: Visit, world: World) -> None:
    ids = await world.enqueue(30)
    await world.enqueue(10, priority=1)
    await world.enqueue(7, priority=3)
    job = f"/jobs/{ids[20]}"

    async def both_say(text: str) -> bool:
        return all([(await console.get(path)).says(text) for path in (job, "/queues/default")])

    assert await both_say("No worker serves this queue")
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 2}'""")
    await record_minute(world, "default", started=6)
    assert (await console.get(job)).says("30 jobs ahead, starts in about 5 min")
    assert (await console.get("/")).one(id="outlook").one("time").text
    await world.limit(max_running=1)
    await world.claim(1)
    assert await both_say("The limit is reached")
    await service.pause(world.conn, "default", "ada", "deploy")
    await service.pause(world.conn, "default", "bob", "later")
    assert await both_say("Paused by ada: “deploy”")
    assert not (await console.get(job)).says("starts in")
    assert (await visit().get("/")).says("No estimate")


async def test_failing_queue_is_visible_beside_a_busy_one(console: Visitor, world: World) -> None:
    await record_minute(world, "busy", started=10_000)
    await record_minute(world, "default", started=60, retried=60)
    await fail(world, 3, "host is down", "retried")
    overview = await console.get("/")
    items = overview.one(class_="diagnosis").all("li")
    (finding,) = (item for item in items if item.attributes["id"].startswith("many_failures"))
    assert finding.one("a").attributes["href"] == "/queues/default"
    assert any("Failed attempts 0.5/s" in one.text for one in overview.all(class_="stat"))
    for page in overview, await console.get("/queues/default"), await console.get("/kind?name=k"):
        cause = page.one(class_="causes")
        assert "OSError: host is down" in cause.text
        listed = await console.get(cause.one(class_="cause-count").attributes["href"])
        assert len(names(listed)) == 3


async def test_jobs_and_queues_are_sorted_across_pages(
    console: Visitor, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pages, "PAGE_ROWS", 2)
    for kind in "cab":
        await world.enqueue(kind=kind, queue="z")
    first = await console.get("/jobs", sort="-kind")
    second = await console.get(first.one(rel="next").attributes["href"])
    assert names(first) + names(second) == ["c", "b", "a"]
    for number in range(50):
        await world.pause(f"q{number}")
    assert names(await console.get("/queues", sort="-depth.available"))[0] == "z"
    assert names(await console.get("/queues", sort="depth"))[0] == "q0"


async def test_every_column_can_be_sorted(console: Visitor, mixed: World) -> None:
    for state in None, *STATES:
        for label, name in table.columns(state)[-3:]:
            page = await console.get("/jobs", q=f"state:{state}" if state else "", sort=name)
            assert not names(page) or page.one(aria_sort="ascending").text == label


async def test_retry_of_a_queue_leaves_cancelled_jobs_alone(console: Visitor, world: World) -> None:
    await fail(world, 2, "no", "failed")
    await world.cancel(await world.enqueue(3))
    (link,) = [a for a in (await console.get("/queues/default")).all("a") if a.text == "Retry all…"]
    assert (await console.get(link.attributes["href"])).says("2 jobs can be changed")


async def test_change_that_does_not_apply_offers_others(console: Visitor, world: World) -> None:
    (job_id,) = await fail(world, 1, "no", "failed")
    chosen = await console.get("/jobs/change", 303, id=str(job_id), op_kind="move_queue")
    which = (await console.get(chosen.location)).one(id="which")
    assert "Retry" in [link.text for link in which.all("a")]


@pytest.mark.parametrize(("notified", "options"), [(True, {}), (False, {"executor": "process"})])
async def test_worker_reports_the_stack_of_a_handler(
    console: Visitor,
    database_url: str,
    monkeypatch: pytest.MonkeyPatch,
    notified: bool,
    options: dict[str, Any],
) -> None:
    settings = replace(SETTINGS, heartbeat_interval_s=300 if notified else 0.1, runtime_stale_s=3e3)
    if not notified:
        monkeypatch.setattr(
            "awa.apps.worker.health.heartbeat.Heartbeat.stacks_soon", lambda _: None
        )

    async def shows_the_line() -> bool:
        page = await console.get(f"/jobs/{job.id}")
        if page.says("Handler stack") and not page.says("waiting for the worker"):
            await console.send(page, "/stack")
        return page.says("in slow time.sleep(0.05)")

    async with awa.AsyncClient(database_url, settings=settings) as client:
        client.task(dict, kind="slow", **options)(slow)
        job: awa.Job[Any] = await client.insert({}, kind="slow")
        await client.start([("default", 1)], roles={"worker"})
        try:
            await eventually(shows_the_line)
            page = await console.get(f"/jobs/{job.id}")
        finally:
            await client.cancel(job.id)
            await client.shutdown()
    await console.send(page, "/stack", 409)


async def test_failing_queue_has_no_time_to_empty(console: Visitor, world: World) -> None:
    await world.enqueue(30)
    await record_minute(world, "default", started=60, retried=60)
    queue, overview = await console.get("/queues/default"), await console.get("/")
    assert queue.says("Most attempts fail")
    assert overview.says("because most attempts fail: default")
    assert not queue.says("empty by")
    assert not overview.says("empty by")


async def test_retry_of_a_cause_includes_due_jobs_and_quotes_the_error(
    console: Visitor, world: World
) -> None:
    await fail(world, 1, "host is down", "failed")
    await fail(world, 2, "host is down", "retried")
    await world.promote(datetime.now(UTC) + timedelta(seconds=700))
    await world.enqueue(4)
    links = {a.text: a.attributes["href"] for a in (await console.get("/queues/default")).all("a")}
    assert (await console.get(f"{links['Retry all…']}&check=1")).says("3 jobs will be retried")
    preview = await console.get(f"{links['Retry…']}&check=1")
    assert preview.says("3 jobs will be retried")
    assert "host is down" in preview.one(class_="op-summary").text
    assert "host is down" in (await console.get(links["3 jobs"])).one(class_="lede").text


async def test_only_changes_that_apply_are_offered(console: Visitor, world: World) -> None:
    await world.enqueue()
    kinds = (await console.get("/operations/new", q="queue:default")).all(class_="op-kind")
    shown = {one.one("strong").text for one in kinds if "hidden" not in one.attributes}
    assert shown & {"Cancel", "Discard"} == {"Cancel"}


async def test_preview_ignores_a_silent_worker(console: Visitor, world: World) -> None:
    await world.enqueue()
    await world.enqueue(queue="b")
    path = "/operations/new?op_kind=move_queue&move_queue.queue=b&check=1"
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"b": 2}'""")
    assert not (await console.get(path)).says("has no worker")
    await world.conn.execute("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 h'")
    assert (await console.get(path)).says("has no worker")


async def test_tag_without_its_field_is_suggested(console: Visitor) -> None:
    assert (await console.get("/jobs", 422, q="customer:acme")).says("tag:customer:acme")


async def test_other_tables_sort_by_each_column(console: Visitor, world: World) -> None:
    await World.on(world.conn)
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"a": 2}'""")
    for name in "ab":
        await dead_letters.enable(world.conn, name, enabled=True)
        await fail(world, 1, "no", "failed", name, kind=name)
    for path in "/queues/a", "/kinds", "/runtimes", "/dead-letters", "/dead-letters/list":
        for head in (await console.get(path)).all("thead"):
            for cell in head.all("th"):
                if cell.text != "Actions":
                    await console.get(cell.one("a").attributes["href"])
    page = await console.get("/dead-letters", sort="-queue")
    assert [cell.text for cell in page.all("th", class_="name")][-2:] == ["b", "a"]


async def test_error_can_be_searched_as_it_is_shown(console: Visitor, world: World) -> None:
    await fail(world, 2, "host is down", "failed")
    for text, jobs in ("OSError", 2), ("OSError: host", 2), ("is down", 2), ("KeyError", 0):
        assert len(names(await console.get("/jobs", q=f'error:"{text}"'))) == jobs


async def test_holder_of_a_busy_key_is_named(
    console: Visitor, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def slow_jobs() -> list[str | None]:
        found = await diagnosis.examine(world.conn)
        return [one.command for one in found if one.code == "slow_jobs"]

    monkeypatch.setattr(queue_findings, "LONG_WAIT_S", -1)
    monkeypatch.setattr("awa.monitoring.diagnosing.stall_findings.OCCUPYING_S", -1)
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 3}'""")
    await world.enqueue()
    await world.claim()
    holder, waiting = await world.enqueue(2, concurrency_key="tenant-7", concurrency_limit=1)
    assert await world.claim_ids() == [holder]
    assert (await console.get(f"/jobs/{waiting}")).says(f"held by job {holder}")
    assert await slow_jobs() == [f"awa job show {holder}"]


async def test_estimate_is_rounded_and_explains_ageing(console: Visitor, world: World) -> None:
    await world.enqueue(22, priority=1)
    _, job_id = await world.enqueue(2, priority=3)
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 2}'""")
    await record_minute(world, "default", started=12)
    page = await console.get(f"/jobs/{job_id}")
    assert page.says("23 jobs ahead, starts in about 2 min")
    assert not page.says("priority ageing")
    await world.conn.execute("UPDATE awa.lanes SET effective_priority = 1")
    assert (await console.get(f"/jobs/{job_id}")).says("priority ageing")


async def test_overview_lists_further_causes(console: Visitor, world: World) -> None:
    for message in "one", "two", "three", "four", "five":
        await fail(world, 1, message, "failed")
    assert len(list((await console.get("/")).one(id="more-causes").all("li"))) == 2


async def test_kind_without_available_jobs_shows_its_queue(console: Visitor, world: World) -> None:
    await fail(world, 1, "no", "failed", "pay")
    assert (await console.get("/kinds")).one(data_label="Queues").text == "pay"


async def test_queue_says_how_many_waiting_jobs_are_due(console: Visitor, world: World) -> None:
    await fail(world, 2, "no", "retried")
    await world.enqueue()
    assert (await console.get("/queues/default")).says("3 waiting (1 due now), 0 running")


async def test_estimates_respect_a_new_rate_limit(console: Visitor, world: World) -> None:
    ids = await world.enqueue(30)
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 2}'""")
    await record_minute(world, "default", started=600)
    await world.conn.execute("UPDATE awa.activity SET arrived = 60")
    await service.set_limits(world.conn, "default", {"rate_limit": 6, "rate_period_s": 60})
    assert (await console.get(f"/jobs/{ids[18]}")).says("starts in about 3 min")
    assert (await console.get("/queues/default")).says("starts in about 5 min")
    assert (await console.get("/")).says("the jobs that are due now will have started")


async def test_estimate_allows_for_aged_jobs_with_a_lower_priority(
    console: Visitor, world: World
) -> None:
    await world.enqueue(20, priority=2)
    *_, job_id = await world.enqueue(9, priority=1)
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 2}'""")
    await record_minute(world, "default", started=12)
    assert (await console.get(f"/jobs/{job_id}")).says("8 jobs ahead, starts in about 40 s")
    await world.conn.execute("UPDATE awa.lanes SET effective_priority = 1")
    assert (await console.get(f"/jobs/{job_id}")).says("8 jobs ahead, starts in about 50 s")


async def test_interrupted_job_is_ahead_of_its_backlog(world: World) -> None:
    ids = await world.enqueue(4)
    await world.finish(await world.claim(1), "returned", metadata={"_awa_resumes": True})
    waits = [await live_status.wait_of(world.conn, await world.job(job_id)) for job_id in ids]
    assert [wait["ahead"].jobs for wait in waits] == [0, 1, 2, 3]


async def test_jobs_that_wait_for_their_key_are_not_ahead_of_a_new_job(
    console: Visitor, world: World
) -> None:
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 4}'""")
    await world.enqueue(30, concurrency_key="acme", concurrency_limit=1)
    assert len(await world.claim()) == 1
    await record_minute(world, "default", started=2)
    assert not (await console.get("/queues/default")).says("A new job starts")
    await world.enqueue(4)
    page = await console.get("/queues/default")
    assert page.says("A new job starts in about 2 min")
    assert page.says("It has 4 jobs ahead")
