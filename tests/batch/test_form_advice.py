"""The form of a new operation explains what it leaves out, and how to include it."""

import pytest

from awa.batch.preview.preview import preview
from awa.core.errors import ValidationError
from awa.dead_letters import service as dead_letters
from tests.fixtures.engine import World
from tests.fixtures.failures import fail
from tests.fixtures.pages import Visitor
from tests.fixtures.plans import unbounded
from tests.fixtures.reading import Page

NEW = "/operations/new"


def link(page: Page, text: str) -> str:
    return next(element.attributes["href"] for element in page.all("a") if element.text == text)


@pytest.mark.parametrize("q", ["queue:default", "state:failed,retryable,available attempt:>=1"])
@pytest.mark.parametrize(("op_kind", "verb"), [("retry", "Retry"), ("discard", "Discard")])
async def test_dead_letters_are_counted_separately_and_offered(
    console: Visitor, world: World, q: str, op_kind: str, verb: str
) -> None:
    await fail(world, 2, "no", "failed")
    await dead_letters.enable(world.conn, "default", enabled=True)
    await fail(world, 3, "no", "failed")
    page = await console.get(NEW, q=q, op_kind=op_kind, check="1")
    assert page.says("2 jobs can be changed")
    letters = await console.get(link(page, f"{verb} only the dead letters…"))
    assert letters.says("3 jobs can be changed")
    assert letters.says("3 jobs will be")


async def test_retry_goes_on_to_the_dead_letters(console: Visitor, world: World) -> None:
    await dead_letters.enable(world.conn, "default", enabled=True)
    await fail(world, 3, "no", "failed")
    retry = {"q": "queue:default", "op_kind": "retry", "check": "1"}
    letters = (await console.get(NEW, 303, **retry)).location
    assert (await console.get(letters)).says("3 jobs will be retried from the dead letters")

    await dead_letters.enable(world.conn, "default", enabled=False)
    await fail(world, 2, "no", "failed")
    page = await console.get(NEW, **retry)
    assert "checked" in page.one(name="dead_letters").attributes
    assert (await console.send(page, NEW, dead_letters="1")).location == letters


@pytest.mark.parametrize("q", ["kind:k", "state:running"])
async def test_cancel_of_only_running_jobs_needs_a_choice(
    console: Visitor, world: World, q: str
) -> None:
    await world.enqueue()
    await world.claim()
    page = await console.get(NEW, q=q, op_kind="cancel", check="1")
    assert not page.says("These changes apply")
    assert page.says("1 job will be cancelled") is (q == "kind:k")
    chosen = await console.get(NEW, q=q, op_kind="cancel", check="1", **{"cancel.running": "true"})
    assert chosen.says("1 job will be cancelled")


@pytest.mark.parametrize("op_kind", ["reschedule", "retry_from_dlq"])
async def test_preview_warns_about_a_past_time(world: World, op_kind: str) -> None:
    past = await preview(world.conn, op_kind, {}, {"run_at": "2020-01-01T09:00:00Z"})
    future = await preview(world.conn, op_kind, {}, {"run_at": "2099-01-01T09:00:00Z"})
    assert "in the past" in past["warnings"][0]
    assert future["warnings"] == []


async def test_day_without_a_time_gets_an_example(console: Visitor) -> None:
    page = await console.get(f"{NEW}?op_kind=reschedule&reschedule.run_at=tomorrow")
    assert "tomorrow 09:00" in page.one(id="h-reschedule.run_at").text


@pytest.mark.parametrize("op_kind", ["reschedule", "retry_from_dlq"])
async def test_spread_beyond_the_year_9999_is_refused(world: World, op_kind: str) -> None:
    spec = {"run_at": "9999-12-28T00:00:00Z", "spread_seconds": 864_000}
    with pytest.raises(ValidationError, match="run_at: must lie between"):
        await preview(world.conn, op_kind, {}, spec)


@unbounded
async def test_growth_up_to_twice_the_preview_can_be_accepted(
    console: Visitor, world: World
) -> None:
    await world.enqueue(20)
    await world.finish(await world.claim(2), "failed")
    page = await console.get(NEW, q="state:failed", op_kind="retry", check="1")
    assert not page.says("Submit even if")
    await world.finish(await world.claim(1), "failed")
    page = await console.send(page, NEW, 409)
    assert page.says("up to 6 jobs")
    await world.finish(await world.claim(4), "failed")
    page = await console.send(page, NEW, 409, accept_growth="1")
    await world.finish(await world.claim(7), "failed")
    await console.send(page, NEW, accept_growth="1")


async def test_buttons_of_the_list_count_the_matches_that_they_change(
    console: Visitor, world: World
) -> None:
    async def buttons(q: str) -> list[str]:
        return [
            element.text.replace("selected jobs", "")  # which CSS hides without a selection
            for element in (await console.get("/jobs", q=q)).all("button", name="op_kind")
        ]

    await fail(world, 2, "no", "failed")
    await world.enqueue(3)
    assert (await buttons(""))[:4:3] == ["Retry 2 of 5 matches…", "Cancel 3 of 5 matches…"]
    assert {*await buttons("state:failed")} >= {"Retry all 2 matches…", "Discard all 2 matches…"}
