"""The commands that an undo suggests restore the jobs that the operator meant, and no others."""

import asyncio
import re
import shlex

import pytest

from awa.batch.preview.preview import preview
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.undo import preview_undo, undo
from awa.core.errors import Conflict
from tests.batch.kit import WORK, add_jobs, jobs_by, operate, promote, run_to_end, undone, value

SLOW, WANTED = {"queue": "slow"}, {"tag": "wanted"}
UNDONE = """SELECT array_agg(undo_of ORDER BY submitted_at) FROM awa.batch_operations
             WHERE undo_of IS NOT NULL"""


@pytest.fixture
def command(awa):
    async def run(text):
        result = await asyncio.to_thread(awa, *shlex.split(text))
        assert result.code == 0, result.err
        return result.out

    return run


@pytest.fixture
def undoing(conn, runner, command, follow):
    """Run the first command in a text, check which jobs it changes, and return its report."""

    async def run(text, changes, *, source):
        await follow(text, source=source, changes=changes, runner=runner)
        newest = "SELECT id FROM awa.batch_operations ORDER BY submitted_at DESC"
        return await command(f"bulk watch {await value(conn, newest)}")

    return run


@pytest.fixture
async def chain(conn, runner):
    """Three operations that have each moved a wanted job and another one."""
    for tag in ("wanted", "other") * 3:
        await add_jobs(conn, 1, tags=[tag])
    ids = [(await operate(conn, runner, "move_queue", SLOW, WORK, max_jobs=2))["id"]]
    for _ in range(2):
        ids.append((await submit_continuation(conn, ids[-1], max_jobs=2))["id"])
        await run_to_end(runner)
    return ids


@pytest.fixture
async def ids(conn, chain):
    return await value(conn, "SELECT array_agg(id ORDER BY id) FROM awa.jobs")


async def test_advice_begins_with_the_oldest_part(world, chain, ids, command, undoing):
    await world.finish(await world.claim(1, "slow"))  # so the first part is never wholly restored
    assert f"{str(chain[0])[:8]} first" in await command(f"bulk undo {chain[1]} --preview")
    report = await command(f"bulk watch {chain[-1]}")
    for part in (ids[1:2], ids[2:4], ids[4:]):
        report = await undoing(report, part, source="batch/request/records/chains.py")
    assert "bulk undo" not in report


async def test_console_leads_through_the_parts_oldest_first(conn, runner, chain, console):
    def offered(page):
        links = [link.attributes.get("href", "") for link in page.one("main").all("a")]
        return [part for part in chain if f"/operations/{part}/undo" in links]

    page = await console.get(f"/operations/{chain[-1]}/undo")
    for part in chain:
        assert offered(page) == [part]
        page = await console.follow(page.link(f"{part}/undo"))
        assert offered(page) == []
        await console.submit(page, "/undo")
        await run_to_end(runner)
        newest = "SELECT id FROM awa.batch_operations ORDER BY submitted_at DESC"
        page = await console.get(f"/operations/{await value(conn, newest)}")
        assert not page.says("Undo this operation")
    assert offered(page) == []
    assert await value(conn, "SELECT count(*) FROM awa.jobs WHERE queue = 'slow'") == 0


async def test_console_leads_past_parts_whose_jobs_have_run(world, chain, console):
    await world.finish(await world.claim(4, "slow"))
    page = await console.get(f"/operations/{chain[-1]}/undo")
    for part in chain:
        page = await console.follow(page.one(id="warnings").link(f"{part}/undo"))
    assert page.says("2 jobs will be")
    assert not list(page.one(id="warnings").all("a"))


async def test_terminal_asks_about_the_oldest_part_first(
    conn, chain, command, answering, monkeypatch
):
    answering()
    monkeypatch.setattr("awa.batch.cli.questions.confirm", lambda *_: None)
    await command(f"bulk undo {chain[1]} --not-before 1h")
    assert await value(conn, UNDONE) == chain


async def test_advice_keeps_the_search_and_also_ran(conn, world, chain, ids, *, undoing, console):
    await world.finish(await world.claim(6, "slow"), "retried", delay_s=600.0)
    page = await console.get(f"/operations/{chain[1]}/undo", q="tag:wanted", also_ran="1")
    links = [link.attributes.get("href") for link in page.all("a")]
    assert any(f"{chain[0]}/undo?also_ran=1&q=tag" in link for link in filter(None, links))
    report = (await preview_undo(conn, chain[0], {"tags_none": ["other"]}))["warnings"][-1]
    for wanted in (ids[0:1], ids[2:3], ids[4:5]):
        report = await undoing(report, wanted, source="batch/request/records/undo_advice.py")
    assert "bulk undo" not in report


async def test_continuation_of_an_undo_keeps_its_search(client, chain, ids, undoing):
    stopped = await client.undo_batch_operation(chain[0], WANTED)
    await client.cancel_batch_operation(stopped["id"])
    with pytest.raises(Conflict) as refused:
        await client.continue_batch_operation(stopped["id"])
    await undoing(refused.value.hint, ids[:1], source="batch/submit/continuation.py")


async def test_preview_suggests_the_same_undo(chain, ids, command, undoing):
    shown = await command(f"bulk undo {chain[0]} tag:other --preview")
    await undoing(shown.splitlines()[-1], ids[1:2], source="batch/cli/next_steps.py")


async def test_limited_undo_suggests_only_its_own_remaining_jobs(
    conn, runner, world, chain, command
):
    await world.finish(await world.claim(1, "slow"), "retried", delay_s=600.0)
    back = await undone(conn, runner, {"id": chain[0]}, filter=WORK, max_jobs=1)
    suggested = re.findall(r"awa bulk undo (.*)", await command(f"bulk watch {back['id']}"))
    assert suggested == [f"{chain[0]} kind:work --preview"]


async def test_also_ran_reports_the_running_jobs(conn, runner, world, command, undoing):
    for tag in ("wanted", "wanted", "other", "wanted"):
        await add_jobs(conn, 1, tags=[tag])
    move = (await operate(conn, runner, "move_queue", SLOW, WORK))["id"]
    running = await world.claim(3, "slow")
    seen = await preview_undo(conn, move, WANTED, also_ran=True)
    assert "2 running jobs" in str(seen["warnings"])
    back = await undone(conn, runner, {"id": move}, filter=WANTED, also_ran=True)
    report = await command(f"bulk watch {back['id']}")
    assert "2 running jobs" in report
    await world.finish(running, "retried", delay_s=600.0)
    await undoing(
        report, [job.job_id for job in running[:2]], source="batch/request/records/undo_advice.py"
    )


async def test_undo_of_jobs_that_ran_can_follow_an_active_undo(conn, runner, world, command):
    await add_jobs(conn, 4)
    move = (await operate(conn, runner, "move_queue", SLOW, WORK))["id"]
    await world.finish(await world.claim(1, "slow"))
    await world.finish(await world.claim(1, "slow"), "retried", delay_s=600.0)
    await undo(conn, move)
    await command(f"bulk undo {move} --also-ran --yes")
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"default": 3, "slow": 1}


async def test_advice_about_jobs_between_attempts_selects_no_ended_job(conn, world, command):
    ids = await add_jobs(conn, 4)
    await world.finish(await world.claim(2), "retried", delay_s=600.0)
    await world.finish(await world.claim(1), "failed")
    await promote(conn, ids[:1])
    seen = await preview(conn, "edit_args", {"state": "retryable"}, {"set": {"n": 1}})
    terms = re.search(r"replace it with (.*)\.", "\n".join(seen["warnings"]))[1]
    assert "2 jobs would" in await command(f"bulk edit-args '{terms}' --set n=1 --preview")


@pytest.mark.parametrize("call", [preview_undo, undo])
async def test_limited_undo_suggests_no_undo_of_a_newer_part(conn, chain, call):
    warnings = "\n".join((await call(conn, chain[1], WORK, max_jobs=1))["warnings"])
    assert re.findall(r"awa bulk undo (\S+)", warnings) == [str(chain[0])]
    assert f"Operation {str(chain[2])[:8]} belongs" in warnings
