"""In the console, a rule that changes many jobs is confirmed like an operation."""

from unittest.mock import AsyncMock

import pytest

from awa.core.errors import TooSlow
from awa.rules import service
from awa.rules.defining.actions import ACTIONS, holds_jobs
from awa.toolkit.console import pages
from tests.batch.kit import add_jobs, add_scheduled

NEW = "/rules/new"
SPECS = {
    "limit.max_running": "1",
    "fair.per": "arg:tenant",
    "move_queue.queue": "slow",
    "set_priority.priority": "4",
}


@pytest.fixture(autouse=True)
def _three_jobs_are_many(monkeypatch):
    monkeypatch.setattr(pages, "TYPED_ABOVE_JOBS", 2)


@pytest.mark.parametrize("action", ACTIONS)
async def test_only_a_rule_that_changes_jobs_needs_their_number(conn, client, console, action):
    await add_jobs(conn, 3)
    page = await console.get(NEW, q="kind:work", action=action, **SPECS)
    assert page.says("Type 3 to confirm") is not holds_jobs(action)
    if not holds_jobs(action):
        for typed in "", "4":
            page = await console.send(page, NEW, 422, typed=typed, reason="flood")
        assert page.form(NEW).fields["reason"] == "flood"
        assert await client.list_rules() == []
    await console.submit(page, NEW, **({} if holds_jobs(action) else {"typed": "3"}))
    assert len(await client.list_rules()) == 1


async def test_rule_from_a_preview_counts_the_jobs_in_other_states(conn, console):
    await add_scheduled(conn, 1)
    await add_jobs(conn, 3)
    query = {"q": "kind:work state:scheduled", "op_kind": "cancel", "check": "1"}
    page = await console.follow((await console.get("/operations/new", **query)).link(NEW))
    assert (await console.send(page, NEW, 422)).says("Type 4 to confirm")


async def test_jobs_that_arrive_after_the_preview_need_their_number(conn, console):
    page = await console.get(NEW, q="kind:work", action="cancel")
    await add_jobs(conn, 3)
    page = await console.send(page, NEW, 422)
    await add_jobs(conn, 1)
    assert (await console.submit(page, NEW, typed="3")).confirmation


async def test_uncounted_jobs_need_the_verb(console, monkeypatch):
    monkeypatch.setattr(service, "preview", AsyncMock(side_effect=TooSlow("counting")))
    page = await console.get(NEW, q="kind:work", action="cancel")
    page = await console.send(page, NEW, 422)
    assert page.says("Type “cancel” to confirm")
    assert (await console.submit(page, NEW, typed="Cancel")).confirmation
