"""Previews and reports name what a change leaves behind, and their advice works."""

import asyncio
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from rich.console import Console

from awa.batch.preview.counting import times
from awa.batch.preview.preview import preview
from awa.batch.request.records import remaining
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.query.searching import search
from awa.toolkit.cli import output
from tests.batch.kit import a_runtime, add_jobs, jobs_by, operate, promote, run_to_end, value

WORK, SLOW = {"kind": "work"}, {"queue": "slow"}


def after(**span):
    return datetime.now(UTC) + timedelta(**span)


def warnings(seen):
    return " ".join(seen["warnings"])


@pytest.fixture
def command(awa):
    return lambda text: asyncio.to_thread(awa, *shlex.split(text))


async def test_jobs_that_an_undo_skips_can_be_moved_back(conn, runner, world, command):
    for queue in "aab":
        await add_jobs(conn, 1, queue=queue)
    moved = (await operate(conn, runner, "move_queue", SLOW, WORK))["id"]
    await add_jobs(conn, 1, queue="slow")
    await world.finish(await world.claim(4, "slow"), "retried", delay_s=600.0)
    offer = f"bulk undo {moved} --also-ran"
    assert offer in warnings(await preview_undo(conn, moved))
    undone = await undo(conn, moved)
    await run_to_end(runner)
    assert offer in (await command(f"bulk show {undone['id']}")).out
    assert (await command(f"{offer} --yes")).code == 0
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"a": 2, "b": 1, "slow": 1}


async def test_move_to_workers_that_do_not_know_the_kind_is_a_warning(conn):
    await add_jobs(conn, 1)
    await a_runtime(conn)
    await conn.execute("""UPDATE awa.runtimes SET queues = '{"slow": 1}', kinds = '{other}'""")
    assert "no worker of slow knows" in warnings(await preview(conn, "move_queue", WORK, SLOW))


async def test_offer_changes_all_remaining_jobs_once(conn, runner, command, monkeypatch):
    monkeypatch.setattr(remaining, "IDS_MAX_COUNT", 2)
    await add_jobs(conn, 6, run_at=(due := after(days=1)))
    done = await operate(conn, runner, "reschedule", {"shift_seconds": 60}, WORK, max_jobs=1)
    offer = (await command(f"bulk show {done['id']}")).out.rpartition(": awa ")[2] + " --yes"
    await command(offer)
    assert "hasn't ended" in (await command(offer)).err
    await run_to_end(runner)
    assert "nothing to change" in (await command(offer)).out
    shifted = await value(conn, "SELECT array_agg(DISTINCT run_at) FROM awa.jobs")
    assert shifted == [due + timedelta(seconds=60)]


@pytest.mark.parametrize("text", ["kind:work", "run:<30d"])
async def test_suggested_term_keeps_the_jobs_that_are_postponed(conn, text):
    for hours in (0, 1, 48):
        await add_jobs(conn, 1, run_at=after(hours=hours))
    spec = {"run_at": after(days=1).isoformat()}
    seen = await preview(conn, "reschedule", search.parse(text, now=after()).filter, spec)
    text += " " + seen["consequences"][0]["without"]
    seen = await preview(conn, "reschedule", search.parse(text, now=after()).filter, spec)
    assert (seen["total_matched"], seen["consequences"]) == (2, [])


@pytest.mark.parametrize("text", ["retry {}", "move {} --to b", "reschedule {} --run-at 1h"])
def test_change_of_one_job_warns_without_a_question_at_a_terminal(awa, rows, monkeypatch, text):
    job = awa("--json", "enqueue", "--kind", "k", "--queue", "a").document["id"]
    awa("queue", "limit", "a", "--rate", "1/min")
    at_terminal = property(lambda _: True, lambda *_: None)
    monkeypatch.setattr(output.Output, "can_ask", at_terminal, raising=False)
    monkeypatch.setattr(Console, "input", lambda *_: "n")
    assert awa("job", "reschedule", str(job), "30d").code == 0
    words, before = text.format(job).split(), rows("SELECT queue, run_at FROM awa.jobs")
    assert "1 job" in awa("job", *words).out
    assert rows("SELECT queue, run_at FROM awa.jobs") != before


@pytest.mark.parametrize(("kind", "spec"), [("cancel", {"running": True}), ("move_queue", SLOW)])
async def test_preview_counts_the_retrying_jobs_that_a_state_leaves_out(conn, world, kind, spec):
    ids = await add_jobs(conn, 4)
    await world.finish(await world.claim(limit=3), "retried", delay_s=600.0)
    await world.claim(limit=1)
    await promote(conn, ids[:1])
    await add_jobs(conn, 1)
    assert "leaves out 2 jobs" in warnings(await preview(conn, kind, {"state": "retryable"}, spec))


@pytest.mark.parametrize("key", [None, "k"])
async def test_undo_warns_about_ordering_keys_only_if_a_job_has_one(conn, client, runner, key):
    await client.insert({}, kind="work", ordering_key=key)
    for kind, spec in (("move_queue", SLOW), ("cancel", {})):
        done = await operate(conn, runner, kind, spec, WORK)
        assert ("ordering key" in warnings(await preview_undo(conn, done["id"]))) == bool(key)


@pytest.mark.parametrize(
    ("kind", "spec", "offer"),
    [
        ("set_priority", {"priority": 1}, "To change the remaining jobs"),
        ("cancel", {"reason": "outage"}, "To cancel the remaining jobs: awa bulk continue"),
    ],
)
async def test_report_has_one_offer_and_no_json(conn, runner, command, *, kind, spec, offer):
    await add_jobs(conn, 2)
    done = await submit(conn, kind, WORK, spec, max_jobs=1)
    await run_to_end(runner)
    await conn.execute("UPDATE awa.batch_operations SET arrived_later = 1")
    shown = (await command(f"bulk show {done['id']}")).out
    assert offer in shown
    assert [text for text in ("{", "runner", "operation again") if text in shown] == []


def test_period_that_begins_in_a_moment_has_only_an_end():
    period = {"when": "later", "jobs": 2, "first_at": after(seconds=0.4), "last_at": after(days=1)}
    assert times.in_words([period]) == "2 within 1 d"
