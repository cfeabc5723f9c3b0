"""A trial and an approval are one decision for all parts of an operation."""

from typing import Any
from uuid import uuid4

import httpx
import pytest

import awa
from awa.batch import service
from awa.batch.run.steps import StepContext
from awa.batch.run.trial import judge_parts
from awa.core.engine.maintaining.leases import LeaseGuard
from tests.apps.fleet.conftest import Line, fill, sql
from tests.apps.fleet.operations import MAIL, by_database
from tests.batch.trials import work
from tests.fixtures.site import TOKENS, site_of
from tests.fixtures.waiting import eventually


@pytest.mark.parametrize(("min_success", "state"), [(0.7, "completed"), (0.9, "paused")])
async def test_all_parts_follow_the_verdict_on_the_whole_sample(
    fleet: awa.Fleet, min_success: float, state: str
) -> None:
    await fill(fleet, eu=20, us=80)
    trial = {"jobs": 10, "min_success": min_success}
    wanted = (await fleet.move_queue("new", filter=MAIL, trial=trial))["id"]
    await fleet.start()

    async def has(column: str, value: Any) -> bool:
        return by_database(await fleet.get_batch_operation(wanted), column) == value

    await eventually(lambda: has("processed", {"eu": 2, "us": 8}))
    for name, results in (("eu", {"fail": 2}), ("us", {"succeed": 8})):
        async with fleet[name].connection() as conn:
            await work(conn, **results)
    await eventually(lambda: has("state", {"eu": state, "us": state}))
    if state == "paused":
        assert await has("processed", {"eu": 2, "us": 8})
        await fleet.resume_batch_operation(wanted)
    assert (await fleet.wait_batch_operation(wanted))["processed"] == 100


async def test_policy_counts_all_parts_and_one_approval_starts_them(
    fleet: awa.Fleet, line: Line
) -> None:
    await fill(fleet, eu=15, us=15)
    await fleet["us"].set_approval_policy(more_than=20)
    operation = await fleet.move_queue("new", filter=MAIL)
    assert operation["approval"]["jobs"] == 30
    assert {one["state"] for one in by_database(operation, "approval").values()} == {"requested"}
    short = str(operation["id"])[:8]
    with pytest.raises(awa.Conflict, match="somebody else"):
        await fleet.approve_batch_operation(short)
    line.cut()
    with pytest.raises(awa.DatabaseError, match="nothing was approved"):
        await service.approve(fleet._databases, short, actor="bob")
    line.repair()
    await service.approve(fleet._databases, short, actor="bob")
    await fleet.start()
    assert (await fleet.wait_batch_operation(short))["processed"] == 30


@pytest.mark.parametrize("with_policy", ["eu", "us"])
async def test_policy_counts_a_drain_in_all_databases(fleet: awa.Fleet, with_policy: str) -> None:
    await fill(fleet, eu=10, us=10)
    await fleet[with_policy].set_approval_policy(more_than=20)
    assert await fleet.drain_queue("mail") == 20
    await fill(fleet, eu=15, us=15)
    assert await fleet["eu"].drain_queue("mail") == 15
    await fill(fleet, eu=15)
    for _ in range(2):
        with pytest.raises(awa.Conflict, match="more than 20 jobs") as refused:
            await fleet.drain_queue("mail")
        assert "its own request" in refused.value.hint
    assert (await fleet.queue_stats("mail"))[0]["available"] == 30
    requests = [row for row in await fleet.list_batch_operations() if row["state"] == "pending"]
    assert len(requests) == 2
    await fleet.start()
    for row in requests:
        await service.approve(fleet._databases, row["id"], actor="bob")
        assert (await fleet.wait_batch_operation(row["id"]))["processed"] == 15


async def test_verdict_waits_for_a_part_that_is_new_or_unreachable(
    fleet: awa.Fleet, line: Line
) -> None:
    await fill(fleet, eu=10, us=10)
    wanted = (await fleet.move_queue("new", filter=MAIL, trial={"jobs": 4}))["id"]
    await sql(fleet["us"], "DELETE FROM awa.batch_operations")
    await sql(
        fleet["eu"],
        """UPDATE awa.batch_operations SET state = 'running',
                  trial = trial || '{"state": "watching", "succeeded": 2}'""",
    )
    context = StepContext(LeaseGuard(uuid4(), None))

    async def judged() -> str:
        await judge_parts(fleet._databases, wanted, context)
        return str((await fleet["eu"].get_batch_operation(wanted))["trial"]["state"])

    assert await judged() == "watching"
    await sql(fleet["eu"], "UPDATE awa.batch_operations SET submitted_at = '2020-01-01'")
    line.cut()
    assert await judged() == "watching"
    line.repair()
    assert await judged() == "passed"


async def test_console_of_a_fleet_shows_a_request_and_a_failed_trial(
    fleet: awa.Fleet, urls: dict[str, str]
) -> None:
    await fill(fleet, eu=10, us=10)
    await fleet.set_approval_policy(more_than=5)
    short = str((await fleet.move_queue("new", filter=MAIL, trial={"jobs": 2}))["id"])[:8]
    async with (
        site_of(urls["eu"], fleet=urls, tokens=True) as site,
        httpx.AsyncClient(base_url=site.url, trust_env=False, timeout=60) as http,
    ):
        http.headers["Authorization"] = f"Bearer {TOKENS['operator']}"
        assert "Move 20 jobs" in (await http.get(f"operations/{short}")).text
        assert "Waiting for an approval" in (await http.get("operations")).text
        answer = await http.post(f"api/batch-ops/{short}/approve", json={})
        assert answer.json()["approval"]["answered_by"] == "olga"
        await fleet.start()

        async def shows(text: str) -> bool:
            return text in (await http.get(f"operations/{short}")).text

        await eventually(lambda: shows("2 waiting"))
        async with fleet["us"].connection() as conn:
            await work(conn, fail=1)
        await eventually(lambda: shows("The trial has stopped"))
        assert await shows("gateway is down")
