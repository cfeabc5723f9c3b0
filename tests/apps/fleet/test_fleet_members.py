"""Databases that join, leave, are restored or stop responding."""

import asyncio
import json
from typing import Any

import pytest

import awa
from awa.apps.fleet import members
from awa.core.fleet.placement import rendezvous
from tests.apps.fleet.conftest import PATIENT, Line, Mail, sql, until
from tests.fixtures.commands import Awa


async def test_unique_jobs_stay_in_the_database_that_had_them(urls: dict[str, str]) -> None:
    async with awa.AsyncClient(urls["us"]) as client:
        old = await client.insert(Mail(), unique_opts={"key": "k"})
    new = next(name for name in "abcdefgh" if rendezvous([name, "us"], "") == name)
    async with awa.Fleet({new: urls["eu"], "us": urls["us"]}, settings=PATIENT) as fleet:
        await fleet.migrate()
        with pytest.raises(awa.UniqueConflict):
            await fleet.insert(Mail(), unique_opts={"key": "k"})
        assert (await fleet.cancel_by_unique_key(key="k")).id == old.id


async def test_number_of_a_removed_database_is_not_reused(
    fleet: awa.Fleet, urls: dict[str, str], empty_database_url: str
) -> None:
    async with awa.Fleet({"eu": urls["eu"], "ap": empty_database_url}, settings=PATIENT) as later:
        await later.migrate()
        assert (await later.insert(Mail(), database="ap")).id >> 48 == 2


async def test_migration_refuses_swapped_urls(fleet: awa.Fleet, urls: dict[str, str]) -> None:
    async with awa.Fleet({"eu": urls["us"], "us": urls["eu"]}, settings=PATIENT) as swapped:
        with pytest.raises(awa.Conflict, match="joined the fleet as us"):
            await swapped.migrate()


async def test_result_of_another_job_with_the_same_id_is_not_returned(fleet: awa.Fleet) -> None:
    fleet.task(Mail)(lambda job: job.args.n)
    async with fleet["us"].connection() as conn, conn.transaction(force_rollback=True):
        lost = await awa.bridge.insert_job(conn, Mail(1))
    await sql(fleet["us"], f"SELECT setval('awa.job_positions', {lost.id - 1})")
    other = await fleet.insert(Mail(2), database="us")
    await fleet.start(["default"], roles=["worker"])
    assert (other.id, await fleet.result(other)) == (lost.id, 2)
    for call in (fleet.result, fleet.wait_job):
        with pytest.raises(awa.NotFound, match="another job"):
            await call(lost)


async def test_wait_that_begins_during_an_outage_continues(
    fleet: awa.Fleet, line: Line, caplog: pytest.LogCaptureFixture
) -> None:
    job = await fleet.insert(Mail(), database="us")
    await fleet.cancel(job.id)
    fleet._numbers.clear()  # as in a program that hasn't migrated
    caplog.set_level("DEBUG", "awa")
    line.cut()
    waiting = asyncio.create_task(fleet.wait_job(job))
    await until(lambda: waiting.done() or "waiting for jobs" in caplog.text)
    line.repair()
    assert (await waiting).state == "cancelled"


async def test_silent_database_does_not_delay_finding_a_job_of_another(
    fleet: awa.Fleet, line: Line, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members, "OTHERS_WAIT_S", 0.0)
    job = await fleet.insert(Mail(), database="eu")
    fleet._numbers.clear()
    line.silence()
    assert await asyncio.wait_for(fleet.database_of(job), 10) == "eu"


async def test_insert_into_a_silent_database_fails_but_a_slow_statement_does_not(
    urls: dict[str, str], line: Line
) -> None:
    urls["us"] += " connect_timeout=3"
    async with awa.Fleet(urls, settings=PATIENT) as fleet:
        member: Any = fleet["us"]
        member.probe_after_s = 0.05
        await sql(member, "SELECT pg_sleep(0.3)")
        line.silence()
        with pytest.raises(awa.DatabaseError, match=r"^database us: no response"):
            await asyncio.wait_for(fleet.insert(Mail(), database="us"), 10)
        line.repair()


async def test_task_refuses_a_database_together_with_a_connection(fleet: awa.Fleet) -> None:
    @fleet.task
    async def greet() -> None: ...

    async with fleet.transaction(database="eu") as tx:
        with pytest.raises(awa.ValidationError, match="connection"):
            greet.options(database="us").options(connection=tx)


async def test_fleet_of_one_checks_keys_and_the_placement_rule(database_url: str) -> None:
    async with awa.Fleet({"eu": database_url}) as fleet:
        assert (await fleet.insert(Mail(), key=42)).id
        with pytest.raises(awa.ValidationError, match="key"):
            await fleet.insert(Mail(), key="")
    async with awa.Fleet({"eu": database_url}, placement=str) as fleet:
        with pytest.raises(awa.ValidationError, match="us"):
            await fleet.insert(Mail(), key="us")


async def test_pending_migrations_include_a_missing_node_number(
    urls: dict[str, str], bare: Awa, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_DATABASES", json.dumps(urls))
    assert "node number" in (await asyncio.to_thread(bare, "migrate", "--pending")).out
    await asyncio.to_thread(bare, "migrate")
    assert "node number" not in (await asyncio.to_thread(bare, "migrate", "--pending")).out
