"""An empty search says how far back it could look, and what to search for instead."""

from datetime import UTC, datetime

import pytest

from awa.core.query.advising import history
from awa.core.query.redaction.masking import DEFAULT_MASK, masking
from awa.core.query.searching import search
from tests.fixtures.deploys import ADA, pass_days


async def hints(conn, text):
    return " ".join(await history.hints(conn, search.parse(text, now=datetime.now(UTC)).filter))


async def test_hints_name_the_oldest_jobs_of_the_searched_states(world):
    assert "no completed or failed job is stored" in await hints(world.conn, "kind:x")
    await world.enqueue(2)
    first, second = await world.claim()
    await world.finish([first], "failed")
    await world.finish([second], metadata={"_awa_keep": 30 * 86_400})
    await pass_days(world, 9)
    await world.enqueue()
    await world.finish(await world.claim())
    ended = (await world.job(first.job_id))["finalized_at"].astimezone(UTC)
    every, failed = [await hints(world.conn, text) for text in ("kind:x", "state:failed")]
    assert every.count(" since ") == 3
    assert every.count("(9 d") == 2
    assert f"failed jobs since {ended:%Y-%m-%d %H:%M} UTC" in failed
    assert "ompleted" not in failed


@pytest.mark.parametrize("text", ["", "state:available", "running:>1h", "id:none"])
async def test_search_that_needs_no_history_gets_no_hint(conn, text):
    assert await hints(conn, text) == ""


async def test_bare_value_suggests_anywhere_only_to_those_who_may_use_it(conn):
    assert f": kind:send anywhere:{ADA} " in await hints(conn, f"kind:send {ADA}")
    with masking(DEFAULT_MASK, searchable=False):
        assert f"in:NAME={ADA}" in (text := await hints(conn, ADA))
    assert f"anywhere:{ADA}" not in text


async def test_api_has_hints_only_if_nothing_matches(world, api):
    await world.enqueue(kind="send")
    assert "hints" not in (await api.get("/api/jobs", params={"q": "send"})).json()
    assert f"anywhere:{ADA}" in (await api.get("/api/jobs", params={"q": ADA})).json()["hints"][0]


def test_fleet_prints_the_reach_of_each_database_and_the_advice_once(two, bare):
    out = " ".join(bare("job", "list", ADA).out.split())
    assert out.startswith("No jobs found.")
    assert [out.count(words) for words in ("anywhere:", "eu: The", "us: The")] == [1, 1, 1]
