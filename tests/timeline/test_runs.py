"""The console and the terminal fold one actor's changes to single jobs into one line."""

import asyncio
import json

import pytest

from awa.timeline import runs
from awa.timeline.runs import Run
from awa.timeline.service import EventFilter

CANCELLED, RETRIED = "job.cancelled", "job.retried"


async def record(conn, count, action=CANCELLED, actors=("shop",)):
    """Add events of single jobs. The actors take turns."""
    await conn.execute(
        """INSERT INTO awa.events (actor, action, subject, details)
           SELECT (%(actors)s::text[])[1 + n %% %(turns)s], %(action)s, n, '{}'
             FROM generate_series(1, %(count)s) n""",
        {"actors": list(actors), "turns": len(actors), "action": action, "count": count},
    )


def shapes(lines):
    return [
        (line.events[0]["actor"], dict(line.actions)) if isinstance(line, Run) else line["action"]
        for line in lines
    ]


async def test_run_ends_at_another_kind_of_event_but_not_at_another_actor(conn, client):
    await record(conn, 1)
    await client.pause_queue("email")
    await record(conn, 2_400, actors=("shop", "billing"))
    await record(conn, 2, RETRIED)
    listing = await runs.page(conn, EventFilter(), limit=50)
    assert shapes(listing.lines) == [
        ("shop", {RETRIED: 2, CANCELLED: 1_200}),
        ("billing", {CANCELLED: 1_200}),
        "queue.paused",
        CANCELLED,
    ]
    assert listing.next_cursor is None


@pytest.mark.parametrize("limit", [1, 2, 3])
async def test_pages_count_each_event_once(conn, client, limit):
    for queue in ("a", "b"):
        await record(conn, 4, actors=("ada", "shop", "billing"))
        await record(conn, 7)
        await client.pause_queue(queue)
    cursor, counted = None, 0
    for _ in range(24):
        listing = await runs.page(conn, EventFilter(), limit=limit, cursor=cursor)
        assert 0 < len(listing.lines) <= limit
        counted += sum(
            line.actions.total() if isinstance(line, Run) else 1 for line in listing.lines
        )
        if (cursor := listing.next_cursor) is None:
            break
    assert (counted, cursor) == (24, None)


async def test_run_beyond_the_limit_of_reading_hides_no_other_event(
    conn, client, console, monkeypatch
):
    monkeypatch.setattr(runs, "READ_MAX_EVENTS", 1_000)
    await client.pause_queue("email")
    await record(conn, 3_000)
    listing = await runs.page(conn, EventFilter(), limit=50)
    run, paused = listing.lines
    assert (run.is_complete, paused["action"]) == (False, "queue.paused")
    assert run.description.startswith("At least 1,0")
    assert listing.jobs_omitted_before == run.first_at
    page = await console.get("/timeline")
    older = await console.follow(page.one(id="omitted").link("action=job"))
    assert older.says("Cancelled the job")


async def test_console_links_a_run_to_its_events(conn, client, console):
    await record(conn, 5)
    await client.pause_queue("email")
    await record(conn, 6, actors=("shop", "<b>&"))
    page = await console.get("/timeline")
    assert len(list(page.one("tbody").all("tr"))) == 4
    unfolded = await console.follow(page.row("<b>&").link("action=job"))
    assert len(list(unfolded.one("tbody").all("tr"))) == 3


async def test_only_the_table_of_the_terminal_is_folded(conn, client, awa):
    async def output(*words):
        return (await asyncio.to_thread(awa, "events", *words)).out

    await client.pause_queue("email")
    await record(conn, 60)
    table = await output()
    assert "60 cancellations" in table
    assert "Paused the queue email" in table
    assert (await output("--action", "job")).count("Cancelled the job") == 50
    assert len(json.loads(await output("--json", "--limit", "100"))["items"]) == 61
    assert len(await client.list_events(limit=100)) == 61
