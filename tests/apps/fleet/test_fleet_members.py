"""Databases that join, leave, are restored or stop responding."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import awa
from awa.apps.fleet import members
from awa.core.fleet.placement import rendezvous
from tests.apps.fleet.conftest import CITUS, PATIENT, Line, Mail, sql
from tests.fixtures.commands import Awa
from tests.fixtures.waiting import eventually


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


async def test_swapped_urls_are_refused_and_reported(
    fleet: awa.Fleet, urls: dict[str, str], bare: Awa, monkeypatch: pytest.MonkeyPatch
) -> None:
    wrong = {"eu": urls["us"], "us": urls["eu"]}
    async with awa.Fleet(wrong, settings=PATIENT) as swapped:
        calls: list[Callable[[], Awaitable[Any]]] = [
            swapped.migrate,
            lambda: swapped.insert(Mail(), database="eu"),
            lambda: swapped.insert_many([Mail()], key=1),
            lambda: swapped.transaction(key=1).__aenter__(),
        ]
        for call in calls:
            with pytest.raises(awa.Conflict, match="joined the fleet as"):
                await call()
        assert "joined the fleet as eu" in (await swapped.health_check())["problems"][-1]
    assert not await fleet.list_jobs()
    monkeypatch.setenv("AWA_DATABASES", json.dumps(wrong))
    for command in ("doctor", "status"):
        assert "fleet_nodes" in (await asyncio.to_thread(bare, "--json", command)).out


async def test_jobs_are_placed_with_a_schema_that_does_not_know_its_name(fleet: awa.Fleet) -> None:
    await sql(fleet["eu"], "DROP FUNCTION awa.fleet_name")
    assert (await fleet.insert(Mail(), database="eu")).state == "available"


async def test_doctor_names_a_citus_node_that_is_not_in_the_fleet(
    fleet: awa.Fleet, urls: dict[str, str], bare: Awa, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def missing(*names: str) -> list[str]:
        monkeypatch.setenv("AWA_DATABASES", json.dumps({name: urls[name] for name in names}))
        findings = (await asyncio.to_thread(bare, "--json", "doctor")).document["findings"]
        return [one["title"] for one in findings if one["code"] == "citus_node_missing"]

    for group, member in enumerate(fleet.databases.values(), 1):
        await sql(member, CITUS.format(group))
    assert await missing("eu", "us") == []
    (title,) = await missing("eu")
    assert "node2:5432" in title


async def test_citus_table_must_be_distributed_by_a_column(
    fleet: awa.Fleet, urls: dict[str, str]
) -> None:
    for group, member in enumerate(fleet.databases.values(), 1):
        await sql(member, CITUS.format(group))
    async with awa.Fleet(urls, citus_table="acme.orders", settings=PATIENT) as wrong:
        with pytest.raises(awa.ValidationError, match="distributed by a column"):
            await wrong.database_for(1)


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
    fleet._members.numbers.clear()  # as in a program that hasn't migrated
    caplog.set_level("DEBUG", "awa")
    line.cut()
    waiting = asyncio.create_task(fleet.wait_job(job))
    await eventually(lambda: waiting.done() or "waiting for jobs" in caplog.text)
    line.repair()
    assert (await waiting).state == "cancelled"


async def test_silent_database_does_not_delay_finding_a_job_of_another(
    fleet: awa.Fleet, line: Line, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members, "OTHERS_WAIT_S", 0.0)
    job = await fleet.insert(Mail(), database="eu")
    fleet._members.numbers.clear()
    line.silence()
    assert await asyncio.wait_for(fleet.database_of(job), 40) == "eu"


async def test_url_functions_are_called_for_each_new_connection(
    urls: dict[str, str], line: Line
) -> None:
    token = "first"
    functions = {"eu": urls["eu"], "us": lambda: f"{urls['us']} application_name={token}"}
    async with awa.Fleet(functions, settings=PATIENT) as fleet:
        await fleet.migrate()
        job, token = await fleet.insert(Mail(), database="us"), "second"
        await fleet["us"].pool.drain()
        assert (await fleet.get_job(job.id)).id == job.id
        assert await sql(fleet["us"], "SHOW application_name") == "second"


@pytest.mark.parametrize("is_function", [False, True])
async def test_insert_into_a_silent_database_fails_but_a_slow_statement_does_not(
    urls: dict[str, Any], line: Line, is_function: bool
) -> None:
    url = f"{urls['us']} connect_timeout=3"
    urls["us"] = (lambda: url) if is_function else url
    async with awa.Fleet(urls, settings=PATIENT) as fleet:
        member: Any = fleet["us"]
        member.probe_after_s = 0.05
        await sql(member, "SELECT pg_sleep(0.3)")
        line.silence()
        with pytest.raises(awa.DatabaseError, match=r"^database us: no response"):
            await asyncio.wait_for(fleet.insert(Mail(), database="us"), 40)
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


async def test_flags_are_unknown_if_they_depend_on_an_unreachable_database(
    fleet: awa.Fleet, line: Line
) -> None:
    line.cut()
    assert (await fleet.pause_queue("mail"))["paused"] is None
    assert (await fleet.queue_stats())[0]["paused"] is None
    assert (await fleet.set_dlq("mail", True))["dlq_enabled"] is None
    assert (await fleet.hold_batch_operations())["held"] is None
    assert (await fleet.batch_operations_held())["held"] is None
    line.repair()
    assert (await fleet.batch_operations_held())["held"] is False
    assert (await fleet.pause_queue("mail"))["paused"] is True


async def test_new_name_is_refused_until_it_is_confirmed(
    fleet: awa.Fleet, urls: dict[str, str]
) -> None:
    async with awa.Fleet({"eu": urls["eu"], "usa": urls["us"]}, settings=PATIENT) as renamed:
        with pytest.raises(awa.Conflict, match="usa joined the fleet as us") as refused:
            await renamed.migrate()
        assert "joined the fleet as us" in (await renamed.health_check())["problems"][-1]
        await sql(fleet["us"], str(refused.value.hint).partition("run there: ")[2])
        await renamed.migrate()
    assert await sql(fleet["eu"], "SELECT name FROM awa.fleet_members WHERE node = 1") == "usa"


async def test_client_without_a_url_suggests_the_configured_fleet(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("AWA_DATABASES", "eu=postgresql://db-eu/app")
    with pytest.raises(awa.DatabaseError, match=r"awa\.Fleet"):
        await awa.AsyncClient(settings=PATIENT).insert(Mail())
