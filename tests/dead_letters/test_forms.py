"""Retry and purge dead letters in the console. Changes since the preview are respected."""

import pytest

from awa.dead_letters import service as dead_letters
from tests.fixtures.pages import TOKENS

CONFIRM = "/dead-letters/purge/confirm"


async def add_letters(world, jobs):
    await world.enqueue(jobs, "email")
    error = {"error": "mailbox is full", "kind": "TerminalError"}
    await world.finish(await world.claim(queue="email"), "failed", error=error)


@pytest.fixture(autouse=True)
async def _five_letters(world):
    await dead_letters.enable(world.conn, "email", True)
    await add_letters(world, 5)


async def test_single_dead_letter_can_be_retried(console, client):
    group = (await console.get("/dead-letters")).row("is full")
    page = await console.follow(group.link("dead-letters/list"))
    assert (await console.submit(page, "dead-letters/retry/one")).confirmation
    assert len(await client.list_jobs(state="available")) == 1


async def test_dead_letters_that_changed_since_the_preview_are_skipped(console, client):
    page = await console.get(CONFIRM, queue="email")
    await client.retry_from_dlq((await client.list_dlq())[0]["id"])
    assert "4" in (await console.submit(page, "dead-letters/purge", typed="5")).confirmation
    assert await client.list_dlq() == []


async def test_dead_letters_added_since_the_preview_are_unchanged(console, client, world):
    """Jobs continue to fail while the page is read. Only the counted ones are deleted."""
    page = await console.get(CONFIRM, queue="email")
    await add_letters(world, 1)
    assert "5" in (await console.submit(page, "dead-letters/purge", typed="5")).confirmation
    assert [row["id"] for row in await client.list_dlq()] == [6]


async def test_confirmation_counts_letters_with_an_older_fingerprint(console, client, conn):
    """A cause also selects the dead letters that an earlier release stored under another one."""
    cause = (await client.list_dlq())[0]["fingerprint"]
    await conn.execute("UPDATE awa.dlq_entries SET fingerprint = '0123456789ab' WHERE job_id <= 2")
    page = await console.get(CONFIRM, fingerprint=cause)
    deleted = await client.purge_dlq(fingerprint=cause)
    assert (page.one("h1").text, deleted) == ("Discard 5 dead letters", 5)


async def test_purge_needs_the_typed_number(console, client):
    page = await console.get(CONFIRM, queue="email")
    page = await console.send(page, "dead-letters/purge", 422, typed="4")
    assert "5" in page.one(id="h-typed", class_="problem").text
    assert len(await client.list_dlq()) == 5


async def test_operator_can_retry_and_not_purge(visit, client):
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    group = (await console.get("/dead-letters")).row("is full")
    assert group.link("retry_from_dlq")
    assert group.one("a", class_="danger").attributes["aria-disabled"] == "true"
    program = visit(tokens=TOKENS).client
    program.headers["authorization"] = "Bearer operator-token-0123456789"
    form = {"queue": "email", "seen": "5", "typed": "5"}
    assert (await program.post("/dead-letters/purge", data=form)).status_code == 403
    form = {"q": "queue:email", "op_kind": "purge_dlq"}
    assert (await program.post("/operations/new", data=form)).status_code == 403
    assert len(await client.list_dlq()) == 5


async def test_page_without_dead_letters_counts_the_failed_jobs(console, world):
    await world.enqueue(2)
    await world.finish(await world.claim(), "failed", error={"error": "down"})
    page = await console.get("/dead-letters", queue="default")
    assert page.says("but 2 failed jobs")
    assert len(list((await console.follow(page.link("failed"))).all("input", name="id"))) == 2
    assert not (await console.get("/dead-letters", queue="other")).says("No dead letters, but")
