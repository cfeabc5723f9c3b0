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


async def add_refunds(conn, count, **more):
    await add_jobs(conn, count, metadata={"_awa_compensates": 1}, **more)


@pytest.fixture
def prepared(database_url):
    """Two failed and three cancelled jobs, and two queues with jobs of `awa.on_cancel`."""

    async def prepare():
        async with await AsyncConnection.connect(database_url, autocommit=True) as conn:
            world = await World.on(conn)
            await fail(world, 2, "no", "failed")
            await world.cancel(await world.enqueue(3))
            await add_jobs(conn, 2, queue="shop")
            await add_refunds(conn, 3, queue="shop")
            await add_refunds(conn, 1, queue="refunds")

    asyncio.run(prepare())


@pytest.mark.parametrize(
    ("words", "answers", "filters"),
    [
        ("cancel queue:shop", "yy", [{"queue": "shop"}]),
        ("cancel queue:shop", "yn", [{"queue": "shop", "ties_none": ["compensation"]}]),
        ("cancel queue:shop", "n", []),
        ("cancel queue:shop --yes", "", [{"queue": "shop"}]),
        ("cancel queue:refunds", "y", [{"queue": "refunds"}]),
        ("retry queue:default", "y", [{"queue": "default"}]),
    ],
)
def test_terminal_asks_separately_only_about_compensations(
    awa, rows, prepared, answering, *, words, answers, filters
):
    left = answering(*answers)
    assert awa("bulk", *words.split()).code == (0 if filters else 4)
    submitted = [job_filter for (job_filter,) in rows("SELECT filter FROM awa.batch_operations")]
    assert (submitted, left) == (filters, [])


def test_terminal_shows_each_warning_once_with_its_search_term(awa, prepared):
    out = awa("bulk", "cancel", "queue:shop", "--preview").out
    assert "5 jobs would be cancelled" in out
    assert out.count("3 jobs of awa.on_cancel") == 1
    (term,) = re.findall(r"add to the search: (\S+)", out)
    out = awa("bulk", "cancel", f"queue:shop {term}", "--preview").out
    assert "2 jobs would be cancelled" in out
    assert "on_cancel" not in out


def test_terminal_shows_the_term_that_selects_cancelled_jobs(awa, prepared):
    out = awa("bulk", "retry", "queue:default", "--preview").out
    assert ("2 jobs would be retried" in out, out.count("3 cancelled jobs")) == (True, 1)
    (term,) = re.findall(r"add to the search: (\S+)", out)
    out = awa("bulk", "retry", f"queue:default {term}", "--preview").out
    assert "3 jobs would be retried" in out


@pytest.mark.parametrize(("consents", "cancelled"), [(False, 2), (True, 5)])
async def test_console_asks_about_compensations(console, conn, runner, consents, cancelled):
    await add_jobs(conn, 2)
    await add_refunds(conn, 3)
    page = await console.get(NEW, q="queue:default", op_kind="cancel", check="1")
    assert "Cancel 3 more jobs?" in page.one(id="consent").text
    if consents:
        page = await console.follow(link(page, "include them"))
        assert (await console.follow(link(page, LEAVE_OUT))).says("2 jobs will be cancelled")
    assert page.says(f"{cancelled} jobs will be cancelled")
    await console.send(page, NEW)
    await run_to_end(runner)
    assert (await jobs_by(conn, "state"))["cancelled"] == cancelled


async def test_console_leaves_out_cancelled_jobs_and_can_select_them(console, world, runner):
    await fail(world, 2, "no", "failed")
    await world.cancel(await world.enqueue(3))
    page = await console.get(NEW, q="queue:default", op_kind="retry", check="1")
    selected = await console.follow(link(page.one(id="left-out"), "Change these jobs anyway"))
    assert selected.says("3 jobs will be retried")
    await console.send(page, NEW)
    await run_to_end(runner)
    assert await jobs_by(world.conn, "state") == {"available": 2, "cancelled": 3}


async def test_skipped_jobs_are_left_out_and_can_be_selected(console, conn, runner):
    await add_jobs(conn, 3)
    await operate(conn, runner, "dedupe", {"per": "args"}, {"kind": "work"})
    page = await console.get(NEW, q="kind:work", op_kind="retry", check="1")
    assert page.says("0 jobs will be retried")
    left_out = page.one(id="left-out")
    assert "2 jobs" in left_out.text
    selected = await console.follow(link(left_out, "Change these jobs anyway"))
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
    page = await console.get(f"{NEW}?q=is:labelled&op_kind=dedupe&dedupe.per=args&check=1")
    duplicate, kept = page.one(class_="op-pairs").all("td")
    assert re.fullmatch("2 .* bolt", duplicate.text)
    assert re.fullmatch("1 .* acme", kept.text)


def test_terminal_shows_each_duplicate_with_the_job_that_is_kept(awa):
    for tenant in ("acme", "bolt"):
        awa("enqueue", "--kind", "k", "--tag", tenant)
    out = awa("bulk", "dedupe", "is:labelled", "--per", "args", "--preview").out
    assert re.search(r"cancel +2 .* bolt.*\n +keep +1 .* acme", out)
