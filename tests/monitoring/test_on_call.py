"""The console and the command line answer the questions of an incident without misleading."""

import asyncio
import json
import shlex
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from awa import queues
from awa.core.db.reading import run_queries
from awa.core.query.finding import causes
from awa.core.query.finding.variants import variants
from awa.core.units.formatting import Count, brief
from awa.core.units.times import InvalidTime, typed_time
from awa.monitoring.diagnosing import diagnosis, queue_findings
from awa.queues import read, service
from tests.fixtures.failures import fail
from tests.fixtures.statistics import record_minute


def errors_of(messages):
    found = variants([(message, 1) for message in messages], Count(len(messages)))
    return [(one["error"], one["jobs"].jobs) for one in found]


def test_variants_differ_in_codes_and_names_but_not_in_ids():
    mixed = [f"HTTP {404 if n % 10 == 0 else 503} for order {n}" for n in range(100, 600)]
    assert errors_of(mixed) == [("HTTP 503 for order …", 450), ("HTTP 404 for order …", 50)]
    assert errors_of([f"order {n} of a{'.b' * (n % 3)}{n}@example.org" for n in range(50)]) == []
    assert errors_of(["order 1 failed", "order 2 failed", "order 3 failed"]) == []
    assert errors_of(["'name'", "'name'", "'address'"]) == [("'name'", 2), ("'address'", 1)]


def test_neither_old_large_causes_nor_new_small_ones_hide_the_others():
    def ranks(*sizes):
        rows = [{"jobs": Count(abs(n)), "ongoing": n > 0, "fingerprint": ""} for n in sizes]
        return [row["jobs"].jobs for row in causes.ranked(rows)]

    assert ranks(1, 2, 3, -20_000) == [3, 20_000, 2, 1]
    assert ranks(1, -10, -20, -30) == [1, 30, 20, 10]


async def test_each_variant_can_be_retried_alone(world, awa, console):
    await fail(world, 4, "HTTP 503", "failed")
    await fail(world, 2, "HTTP 404", "failed")
    assert "error%3A%22HTTP+404%22" in (await console.client.get("/")).text

    listed = await asyncio.to_thread(awa, "job", "causes")
    commands = [shlex.split(line)[1:] for line in listed.out.splitlines() if "awa bulk" in line]
    previews = [await asyncio.to_thread(awa, "--json", *one, "--preview") for one in commands]
    assert [one.document["total_matched"] for one in previews] == [4, 2]


async def test_the_suggested_retries_cover_dead_letters_but_no_cancelled_job(world, awa):
    await world.conn.execute("INSERT INTO awa.queue_meta (queue, dlq_enabled) VALUES ('c', true)")
    cancelled, _ = await fail(world, 2, "down", "retried")
    await fail(world, 3, "down", "failed", "c")
    await asyncio.to_thread(awa, "job", "cancel", str(cancelled))

    listed = await asyncio.to_thread(awa, "job", "causes")
    commands = [shlex.split(line)[1:] for line in listed.out.splitlines() if "awa bulk" in line]
    previews = [await asyncio.to_thread(awa, "--json", *one, "--preview") for one in commands]
    (both,) = (one.out.splitlines() for one in previews)
    assert [json.loads(line)["total_matched"] for line in both] == [1, 3]


async def test_move_does_not_reset_the_wait_but_a_retry_does(world):
    async def oldest(queue):
        (listed,) = await service.stats(world.conn, queue)
        return (await read.detail(world.conn, queue))["oldest_available_at"], listed

    (job_id,) = await world.enqueue(1, "a")
    since, _ = await oldest("a")
    await world.move([job_id], "b")
    (now,) = await world.fetch("SELECT clock_timestamp()")
    at, listed = await oldest("b")
    assert at == since
    assert listed["oldest_available_age_s"] >= (now - since).total_seconds()

    await world.finish(await world.claim(1, "b"), "failed", error={"error": "no"})
    await world.retry([job_id])
    assert (await oldest("b"))[0] > now


async def test_lists_show_arguments_without_secrets(client, console, awa):
    await client.insert({"order": 17, "password": "hunter2"}, kind="k")
    for sort in ("", "kind"):
        page = (await console.client.get("/jobs", params={"sort": sort})).text
        assert "order=17" in page
        assert "hunter2" not in page
    assert "order=17" in (await asyncio.to_thread(awa, "job", "list", "kind:k")).out
    assert len(brief({"a\nb": "x" * 9_999, "b": ["y"] * 999}).splitlines()[0]) == 120


async def test_command_shows_where_a_running_job_is(client, awa, monkeypatch):
    monkeypatch.setattr("awa.jobs.cli.live_status.STACK_WAIT_S", 60.0)
    started, may_end = asyncio.Event(), asyncio.Event()

    @client.task
    async def slow() -> None:
        started.set()
        await may_end.wait()

    job = await slow.enqueue()
    await client.start([("default", 1)])
    await started.wait()
    shown = await asyncio.to_thread(awa, "job", "show", str(job.id), "--stack")
    may_end.set()
    assert "It runs on" in shown.out
    assert "await may_end.wait()" in shown.out


NOW = datetime(2026, 3, 28, 23, 30, tzinfo=UTC)  # after midnight in Berlin, before summer time


@pytest.mark.parametrize(
    ("text", "past", "utc"),
    [
        ("tomorrow 09:00", False, "03-30 07:00"),
        ("Today at 9:00", False, "03-29 07:00"),
        ("tomorrow 09:00 UTC", False, "03-29 09:00"),
        ("00:10", False, "03-29 22:10"),
        ("00:10", True, "03-28 23:10"),
        ("09:00", True, "03-28 08:00"),
        ("yesterday", True, "03-27 23:00"),
        ("2026-01-02 03:00", True, "01-02 02:00"),
        ("2026-01-02T03:00Z", True, "01-02 03:00"),
        ("in 2h", False, "03-29 01:30"),
        ("2h ago", True, "03-28 21:30"),
        (timedelta(hours=2), True, "03-28 21:30"),
    ],
)
def test_short_times_are_read_in_the_given_zone(text, past, utc):
    moment = typed_time(text, NOW, ZoneInfo("Europe/Berlin"), past=past)
    assert f"{moment.astimezone(UTC):%m-%d %H:%M}" == utc


@pytest.mark.parametrize("text", ["", "2h ago", "tomorrow 9", "24:00", "2026-02-30", 5])
def test_unclear_times_are_refused(text):
    with pytest.raises(InvalidTime):
        typed_time(text, NOW, UTC, past=False)


@pytest.mark.parametrize(
    ("arrived", "started", "keeps_up", "summary"),
    [
        (1200, 600, False, "is growing; without new jobs, it would be empty in about 10 s"),
        (600, 1200, True, "will be empty in about 10 s"),
        (0, 60_000, True, "will be empty in under 1 s"),
        (0, 10, False, "will be empty in about 10 min"),
        (0, 0, False, "has no estimate, because no recent starts are recorded yet"),
    ],
)
async def test_only_a_short_wait_is_called_keeping_up(world, arrived, started, keeps_up, summary):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"a": 1}'""")
    await world.enqueue(100, "a")
    await record_minute(world, "a", started, arrived=arrived)
    facts = await run_queries(world.conn, diagnosis.queries(30))
    waiting = await queues.whole_backlog(world.conn, None, facts["lanes"])
    facts |= await queue_findings.sample_backlogs(world.conn, facts, waiting)

    (finding,) = queue_findings.all_clear(facts, [])

    assert finding.title.startswith("All queues are keeping up" if keeps_up else "No job has")
    assert queues.summary(facts["outlooks"]["a"]) == summary


async def test_status_gives_no_estimate_without_a_basis(world, awa):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"a": 1}'""")
    await world.enqueue(100, "a")
    assert "a (100 waiting) has no known rate" in (await asyncio.to_thread(awa, "status")).out
    await record_minute(world, "a", 600)
    await world.conn.execute("UPDATE awa.runtimes SET queues = '{}'")
    assert "until a worker serves it" in (await asyncio.to_thread(awa, "status")).out
