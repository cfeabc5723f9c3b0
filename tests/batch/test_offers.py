"""A warning offers to leave its jobs out, and jobs that need consent get their own question."""

import asyncio
import re

import pytest
from psycopg import AsyncConnection

from tests.batch.kit import add_jobs, jobs_by, operate, run_to_end
from tests.fixtures.engine import World
from tests.fixtures.failures import fail

NEW = "/operations/new"
LEAVE_OUT = "Leave these jobs out"


def link(element, text):
    return next(a.attributes["href"] for a in element.all("a") if a.text == text)


@pytest.fixture
def ended(database_url):
    """Two failed and three cancelled jobs, and a cancelled one in the queue `stopped`."""

    async def end_jobs():
        async with await AsyncConnection.connect(database_url, autocommit=True) as conn:
            world = await World.on(conn)
            await fail(world, 2, "no", "failed")
            await world.cancel([*await world.enqueue(3), *await world.enqueue(1, "stopped")])

    asyncio.run(end_jobs())


@pytest.mark.parametrize(
    ("words", "answers", "filters"),
    [
        ("queue:default", "yy", [{"queue": "default"}]),
        ("queue:default", "yn", [{"queue": "default", "ties_none": ["cancelled"]}]),
        ("queue:default", "n", []),
        ("queue:default --yes", "", [{"queue": "default"}]),
        ("queue:stopped", "y", [{"queue": "stopped"}]),
    ],
)
def test_terminal_asks_about_cancelled_jobs(
    awa, rows, ended, answering, *, words, answers, filters
):
    left = answering(*answers)
    assert awa("bulk", "retry", *words.split()).code == (0 if filters else 4)
    submitted = [job_filter for (job_filter,) in rows("SELECT filter FROM awa.batch_operations")]
    assert (submitted, left) == (filters, [])


def test_terminal_shows_each_warning_once_with_its_search_term(awa, ended):
    out = awa("bulk", "retry", "queue:default", "--preview").out
    assert "5 jobs would be retried" in out
    assert out.count("3 cancelled jobs") == 1
    (term,) = re.findall(r"add to the search: (\S+)", out)
    out = awa("bulk", "retry", f"queue:default {term}", "--preview").out
    assert "2 jobs would be retried" in out
    assert "cancelled jobs" not in out


@pytest.mark.parametrize(("consents", "retried"), [(False, 2), (True, 5)])
async def test_console_asks_about_cancelled_jobs(console, world, runner, consents, retried):
    await fail(world, 2, "no", "failed")
    await add_jobs(world.conn, 3)
    await operate(world.conn, runner, "cancel", {}, {"queue": "default"})
    page = await console.get(NEW, q="queue:default", op_kind="retry", check="1")
    assert "Retry 3 more jobs?" in page.one(id="consent").text
    if consents:
        page = await console.follow(link(page, "include them"))
        assert (await console.follow(link(page, LEAVE_OUT))).says("2 jobs will be retried")
    assert page.says(f"{retried} jobs will be retried")
    await console.send(page, NEW)
    await run_to_end(runner)
    assert (await jobs_by(world.conn, "state"))["available"] == retried


async def test_skipped_jobs_are_left_out_and_can_be_selected(console, conn, runner):
    await add_jobs(conn, 3)
    await operate(conn, runner, "dedupe", {"per": "args"}, {"kind": "work"})
    page = await console.get(NEW, q="kind:work", op_kind="retry", check="1")
    assert page.says("0 jobs will be retried")
    left_out = page.one(id="left-out")
    assert "2 jobs" in left_out.text
    selected = await console.follow(link(left_out, "Change only these jobs"))
    assert selected.says("2 jobs will be retried")


async def test_offer_keeps_the_new_values_of_an_edit_out_of_addresses(console, conn):
    await add_jobs(conn, 2, args={"key": "old"})
    await add_jobs(conn, 1, args={"key": "broken"})
    rule = await console.get("/rules/new", q='args:{"key":"broken"}', action="hold", check="1")
    await console.send(rule, "/rules/new")
    edit = {"q": "kind:work", "op_kind": "edit_args", "edit_args.set": '{"key": "s3cret"}'}
    page = await console.send(await console.get(NEW), "/check", 200, check="1", **edit)
    assert page.says("3 jobs will be")
    assert not any("s3cret" in address for address in page.links())
    offer = page.one(id="warnings").one("form")
    fields = {field.attributes["name"]: field.attributes["value"] for field in offer.all("input")}
    assert (await console.send(page, "/check", 200, **fields)).says("2 jobs will be")


async def test_preview_of_a_rule_offers_to_leave_jobs_out(console, conn):
    await add_jobs(conn, 2)
    await add_jobs(conn, 1, metadata={"celery": {"group": "g"}})
    page = await console.get("/rules/new", q="kind:work", action="cancel", check="1")
    assert page.says("applies to 3 waiting jobs")
    assert (await console.follow(link(page, LEAVE_OUT))).says("applies to 2 waiting jobs")


async def test_console_shows_each_duplicate_beside_the_job_that_is_kept(console, conn):
    for tenant in ("acme", "bolt"):
        await add_jobs(conn, 1, tags=[tenant])
    page = await console.get(f"{NEW}?q=kind:work&op_kind=dedupe&dedupe.per=args&check=1")
    duplicate, kept = page.one(class_="op-pairs").all("td")
    assert re.fullmatch("2 .* bolt", duplicate.text)
    assert re.fullmatch("1 .* acme", kept.text)


def test_terminal_shows_each_duplicate_with_the_job_that_is_kept(awa):
    for tenant in ("acme", "bolt"):
        awa("enqueue", "--kind", "k", "--tag", tenant)
    out = awa("bulk", "dedupe", "kind:k", "--per", "args", "--preview").out
    assert re.search(r"cancel +2 .* bolt.*\n +keep +1 .* acme", out)
