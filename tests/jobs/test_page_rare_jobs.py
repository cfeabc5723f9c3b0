"""A few jobs in a large backlog are never shown as a wrong estimate, and can be changed."""

import pytest

from awa.core.paging import BY_JOB
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count, sample, walk
from awa.core.units.formatting import Count
from awa.monitoring.figures import kinds
from tests.fixtures.engine import World
from tests.fixtures.pages import Visitor


@pytest.fixture
async def backlog(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Enqueue 6,000 jobs: 20 with the tag tiny, and one of the kind rare that the sample misses."""
    monkeypatch.setattr(count, "AT_MOST_PARSED_JOBS", 300)
    monkeypatch.setattr(sample, "SAMPLE_JOBS", 300)
    for part in range(20):
        await world.enqueue(150, args_json='{"n": 1}')
        kind = "rare" if part == 9 else "tiny"
        await world.enqueue(1, args_json='{"n": 2}', tags=["tiny"], kind=kind)
        await world.enqueue(149, args_json='{"n": 1}')


@pytest.mark.usefixtures("backlog")
async def test_few_matches_in_the_sample_give_a_lower_bound(world: World) -> None:
    found = await count.count(world.conn, JobFilter(tag="tiny"), at_most=300)
    assert found.bound == "at_least"
    assert 1 <= found.jobs <= 20


@pytest.mark.usefixtures("backlog")
async def test_jobs_page_offers_an_exact_count_of_rare_jobs(console: Visitor) -> None:
    page = await console.get("/jobs", q='args:{"n":2}', cursor=BY_JOB.encode(3_000))
    assert page.says("More jobs may match")
    (link,) = (one for one in page.all("a") if one.text == "Count exactly")
    exact = await console.get(link.attributes["href"])
    assert exact.one("p", class_="lede").text.startswith("20 jobs")
    assert not exact.says("More jobs may match")


@pytest.mark.usefixtures("backlog")
async def test_first_step_shows_the_number_of_the_preview(console: Visitor) -> None:
    query = {"q": 'args:{"n":2}', "op_kind": "cancel"}
    assert (await console.get("/operations/new", 200, **query)).says("More jobs may match")
    page = await console.get("/operations/new", 200, **query, check="1")
    assert page.one("p", class_="op-count").text == "20 jobs can be changed."


@pytest.mark.usefixtures("backlog")
async def test_kinds_page_says_that_rare_kinds_may_be_missing(
    console: Visitor, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(count, "AT_MOST_JOBS", 300)
    assert (await console.get("/kinds")).says("Rare kinds may be missing")
    page = await console.get("/kinds", search="rare")
    assert page.says("rare kinds may be missing")
    assert "/jobs?q=rare&exact=1" in page.links()
    (tiny,), *_ = await kinds.listing(world.conn, search="tiny")
    assert tiny["counts"]["available"].bound == "at_least"


async def test_search_that_stops_early_offers_to_change_the_counted_jobs(
    console: Visitor, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("NEWEST_FEW_ROWS", "RANGE_FIRST_ROWS", "FEW_WAITING_JOBS"):
        monkeypatch.setattr(walk, name, 5)
    monkeypatch.setattr(walk, "WALK_BUDGET_S", 0.0)
    await world.enqueue(3, kind="old")
    await world.enqueue(50)
    page = await console.get("/jobs", q="kind:old")
    assert page.says("The matching jobs are older")
    assert page.says("Change all matches")
    page = await console.get("/jobs", q="tag:none")
    assert page.says("No job matches")
    assert not page.says("Search older jobs")


async def test_queue_without_completed_jobs_has_an_exact_total(world: World) -> None:
    await world.enqueue(20)
    assert await count.count(world.conn, JobFilter(queue="default")) == Count(20)


async def test_job_id_in_the_search_box_opens_the_job(console: Visitor) -> None:
    assert (await console.get("/jobs", 303, q="70802")).location == "/jobs/70802"
