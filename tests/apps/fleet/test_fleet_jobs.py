"""Configuration, node numbers, placement and administration of a fleet."""

import asyncio
import traceback
from collections import Counter
from enum import Enum
from pathlib import Path
from typing import Any

import pytest

import awa
from awa.core.fleet import gather
from awa.core.fleet.config import configured_databases
from awa.core.fleet.placement import rendezvous
from awa.testing import use_database
from tests.apps.fleet.conftest import CITUS, PATIENT, Line, Mail, fill, sql
from tests.fixtures.waiting import eventually

EU, US = "postgresql://a:1,b:2/eu?sslmode=require", "postgresql://ada:hunter2@b/us"


@pytest.mark.parametrize(
    "text", [f"eu={EU} us={US}", f"eu={EU},us={US}\n", f'{{"eu": "{EU}", "us": "{US}"}}', ""]
)
def test_databases_come_from_the_environment_or_the_context_file(
    text: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "c").write_text(f'[databases]\neu = "{EU}"\n' + ("" if text else f'us = "{US}"'))
    monkeypatch.setenv("AWA_CONTEXT", str(tmp_path / "c"))
    monkeypatch.setenv("AWA_DATABASES", text)
    assert configured_databases() == {"eu": EU, "us": US}
    assert list(awa.Fleet().databases) == ["eu", "us"]


@pytest.mark.parametrize("text", [US, f"a={US} a={US}", f"{US}={US}", f"a=x{US}", "{" + US, "{}"])
def test_invalid_configuration_is_refused_without_its_password(
    text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_DATABASES", text)
    with pytest.raises(awa.ValidationError) as refused:
        configured_databases()
    assert "hunter2" not in "".join(traceback.format_exception(refused.value))


def test_hash_is_stable_and_a_new_database_takes_only_its_share() -> None:
    keys = [str(n) for n in range(3000)]
    assert "".join(rendezvous("abc", key) for key in keys[:12]) == "baabcabaabcb"
    moved = Counter(new for k in keys if (new := rendezvous("dcba", k)) != rendezvous("abc", k))
    assert list(moved) == ["d"]
    assert 650 < moved["d"] < 850


async def test_migration_stops_at_the_first_failure_and_keeps_node_numbers(
    urls: dict[str, str], line: Line, empty_database_url: str
) -> None:
    async with awa.Fleet({"us": urls["us"]}, settings=PATIENT) as first:
        await first.migrate()
    async with awa.Fleet(urls | {"ap": empty_database_url}, settings=PATIENT) as fleet:
        line.cut()
        with pytest.raises(awa.DatabaseError, match=r"^database us: "):
            await fleet.migrate()
        assert await sql(fleet["ap"], "SELECT to_regnamespace('awa')") is None
        line.repair()
        assert "definitions" in await fleet.migrate()
        before = await fleet.insert(Mail(), database="us")
        assert await fleet.migrate() == []
        jobs = [await fleet.insert(Mail(), database=name) for name in ("us", "ap", "eu")]
        assert [job.id for job in jobs] == [before.id + 1, (1 << 48) + 1, (2 << 48) + 1]


async def test_duplicate_node_number_is_refused_until_one_is_raised(fleet: awa.Fleet) -> None:
    await sql(fleet["eu"], "SELECT awa.set_node_number(1)")
    for call in (fleet.migrate, fleet.start):
        with pytest.raises(awa.Conflict, match=r"set_node_number\(2\)"):
            await call()
    assert "same node number" in (await fleet.health_check())["problems"][-1]
    for number in (0, 32):
        with pytest.raises(awa.ValidationError):
            await sql(fleet["eu"], f"SELECT awa.set_node_number({number})")
    await sql(fleet["eu"], "SELECT awa.set_node_number(31)")
    await fleet.migrate()
    assert 31 << 48 < (await fleet.insert(Mail(), database="eu")).id < 2**53


async def test_one_database_under_two_names_is_refused(database_url: str) -> None:
    async with awa.Fleet({"a": database_url, "b": database_url}, settings=PATIENT) as fleet:
        with pytest.raises(awa.Conflict, match="a and b"):
            await fleet.migrate()


async def test_older_jobs_are_addressed_by_database_and_id(
    urls: dict[str, str], line: Line
) -> None:
    async with awa.Fleet(urls, settings=PATIENT) as fleet:
        await fill(fleet, eu=2)
        old = await fleet.insert(Mail(7), database="us", queue="mail")
        assert "hasn't joined" in (await fleet.health_check())["problems"][-1]
        await fleet.migrate()
        await fill(fleet, eu=1, us=1)
        with pytest.raises(awa.Conflict, match="eu, us"):
            await fleet.cancel(old.id)
        assert (await fleet.database_of(old), await fleet.database_of(2)) == ("us", "eu")
        with pytest.raises(awa.NotFound):
            await fleet.get_job(3)
        assert [job.id for job in await fleet.list_jobs(limit=1, before_id=2)] == [1, 1]
        line.cut()
        with pytest.raises(awa.DatabaseError, match="may be there"):
            await fleet.cancel(old.id)
        line.repair()

        fleet.task(Mail)(lambda job: job.args.n)
        await fleet.start(["slow"])
        operation = await fleet.move_queue("slow", allow_all=True)
        assert (await fleet.wait_batch_operation(operation["id"]))["processed"] == 5
        assert await fleet.result(old) == 7
        first, cursor = await fleet.batch_operation_items_page(operation["id"], limit=1)
        rest, end = await fleet.batch_operation_items_page(operation["id"], cursor=cursor)
        assert [item["database"] for item in first + rest] == ["eu", "us", "eu", "eu", "us"]
        assert end is None


async def test_every_way_to_enqueue_places_a_key_alike(fleet: awa.Fleet) -> None:
    @fleet.task
    async def greet(key: str) -> None: ...

    for key in range(4):
        placed = greet.options(key=str(key))
        async with fleet.transaction(key=key) as tx:
            jobs: list[Any] = [await tx.insert(Mail())]
        jobs += [await fleet.insert(Mail(), key=key), await placed.enqueue(key="argument")]
        jobs += await fleet.insert_many([Mail()], key=key) + await placed.enqueue_many([("a",)])
        jobs.append(await asyncio.to_thread(placed.enqueue_sync, "a"))
        names = {await fleet.database_of(job.id) for job in jobs}
        assert names == {rendezvous(fleet.databases, str(key))}
    with pytest.raises(awa.ValidationError, match="draft"):
        greet.options(key=1).draft("a")
    with pytest.raises(awa.ValidationError, match="required"):
        await fleet.transaction().__aenter__()
    wrong: list[Any] = [{"key": 1.0}, {"key": ""}, {"database": "e"}, {"key": 1, "database": "eu"}]
    for place in wrong:
        with pytest.raises(awa.ValidationError):
            await fleet.insert(Mail(), **place)


async def test_own_placement_decides_and_tests_can_use_one_database(urls: dict[str, str]) -> None:
    async with awa.Fleet(urls, placement=lambda key: key[:2], settings=PATIENT) as fleet:
        assert {await fleet.database_for(f"us-{n}") for n in range(9)} == {"us"}
        with pytest.raises(awa.ValidationError, match="'ap'"):
            await fleet.insert(Mail(), key="ap-1")
        async with use_database(fleet, urls["eu"]):
            await fleet.insert(Mail(), key="us-1")
            await fleet.insert(Mail(), database="us")
        assert len(await fleet["eu"].list_jobs()) == 2


async def test_jobs_without_a_key_are_spread_unless_they_are_related(
    fleet: awa.Fleet, line: Line
) -> None:
    async def places(**options: Any) -> set[str]:
        jobs = [await fleet.insert(Mail(), **options) for _ in range(20)]
        for _ in range(20):
            jobs += await fleet.insert_many([awa.Draft(Mail(), **options)])
        return {await fleet.database_of(job) for job in jobs}

    assert await places() == {"eu", "us"}
    assert len(await places(ordering_key="a")) == 1
    unique = await fleet.insert(Mail(), unique_opts={"key": "k"})
    assert (await fleet.cancel_by_unique_key(key="k")).id == unique.id
    line.cut()
    assert await places() == {"eu"}


async def test_citus_places_keys_and_a_move_is_noticed(fleet: awa.Fleet) -> None:
    async def everywhere(query: str) -> list[Any]:
        return [await sql(fleet[name], query.format(n)) for n, name in enumerate(("eu", "us"), 1)]

    async def insert_during_a_move() -> None:
        async with fleet.transaction(key=42) as tx:
            await tx.insert(Mail())
            await everywhere(swap)

    swap = "UPDATE pg_dist_placement SET groupid = 3 - groupid"
    await everywhere(CITUS)
    for _ in range(3):
        assert [await fleet.database_for(key) for key in (42, "acme")] == ["us", "eu"]
    assert sum(await everywhere("SELECT nextval('lookups') - 1")) == 2
    with pytest.raises(awa.KeyMoved):
        await insert_during_a_move()
    assert not await fleet.list_jobs()
    assert [await fleet.database_for(key) for key in (42, "acme")] == ["eu", "us"]
    await everywhere("UPDATE pg_dist_placement SET groupid = 9")
    with pytest.raises(awa.Conflict, match="groupid 9"):
        await fleet.insert(Mail(), key=42)
    await everywhere("UPDATE pg_dist_partition SET partmethod = 'h'")
    with pytest.raises(awa.ValidationError, match="citus_table"):
        await fleet.database_for(42)


async def test_administration_adds_up_and_reports_an_outage(fleet: awa.Fleet, line: Line) -> None:
    await fill(fleet, eu=2, us=3)
    assert (await fleet.pause_queue("mail"))["paused"]
    (stats,) = await fleet.queue_stats()
    assert (stats["available"], stats["databases"]["us"]["available"]) == (5, 3)
    page = await fleet.list_jobs(limit=4)
    (last,) = await fleet.list_jobs(before_id=page[-1].id)
    line.cut()
    assert (await fleet.cancel(last.id)).state == "cancelled"
    with pytest.raises(awa.DatabaseError, match=r"^database us: "):
        await fleet.get_job(page[0].id)
    assert list((await fleet.list_jobs()).unreachable) == ["us"]
    assert list((await fleet.resume_queue("mail"))["unreachable"]) == ["us"]
    assert list((await fleet.health_check())["unreachable"]) == ["us"]
    assert list((await fleet.hold_batch_operations())["databases"]) == ["eu"]
    await fleet.release_batch_operations()
    with pytest.raises(awa.DatabaseError, match="in the other databases: 1;"):
        await fleet.drain_queue("mail")
    line.repair()
    assert await fleet.drain_queue("mail") == 3


async def test_silent_database_is_reported_after_the_time_limit(
    fleet: awa.Fleet, line: Line
) -> None:
    databases: Any = {**fleet._databases, "us": gather.TimedBorrow(fleet["us"].connection, 0.1)}
    line.silence()
    for _ in range(3):  # with a connection from the pool, and then without one
        found = await gather.gather(databases, lambda _, conn: conn.execute("SELECT"))
        assert found.unreachable == {"us": "database us: no response within 0.1 s"}
        assert list(found.results) == ["eu"]


async def test_enum_key_is_placed_like_its_value(fleet: awa.Fleet) -> None:
    make_enum: Any = Enum
    for base in (str, int):
        for tenant in make_enum("Tenant", {f"T{n}": base(n) for n in range(20)}, type=base):
            assert await fleet.database_for(tenant) == await fleet.database_for(tenant.value)


@pytest.mark.parametrize("refused", ["start", "migrate"])
async def test_id_is_ambiguous_after_a_duplicate_node_number_was_found(
    fleet: awa.Fleet, refused: str
) -> None:
    await sql(fleet["eu"], "SELECT awa.set_node_number(2)")
    mine = await fleet.insert(Mail(), database="eu")
    assert await fleet.database_of(mine.id) == "eu"
    await sql(fleet["us"], "SELECT awa.set_node_number(2)")
    other = await fleet.insert(Mail(), database="us")
    with pytest.raises(awa.Conflict, match="same node number"):
        await getattr(fleet, refused)()
    with pytest.raises(awa.Conflict, match="each have a job"):
        await fleet.cancel(other.id)


@pytest.mark.parametrize("was_a_node", [True, False])
async def test_database_outside_the_citus_cluster_does_not_decide(
    fleet: awa.Fleet, line: Line, was_a_node: bool
) -> None:
    await sql(fleet["us"], CITUS.format(2))
    if was_a_node:
        await sql(fleet["eu"], CITUS.format(0) + "; DELETE FROM pg_dist_partition")
    key = next(key for key in "123456789" if rendezvous(fleet.databases, key) == "eu")
    line.silence()
    placing = asyncio.create_task(fleet.database_for(key))
    await eventually(lambda: fleet._members.placement._groups)
    line.repair()
    if was_a_node:
        assert await placing == "us"
    else:
        with pytest.raises(awa.Conflict, match="combines Citus"):
            await placing


async def test_key_is_not_placed_while_only_a_removed_citus_node_responds(
    fleet: awa.Fleet, line: Line
) -> None:
    await sql(fleet["eu"], CITUS.format(1) + "; DELETE FROM pg_dist_partition WHERE partmethod='h'")
    line.cut()
    assert await fleet.database_for(42) == rendezvous(fleet.databases, "42")
    await sql(fleet["eu"], "DELETE FROM pg_dist_partition")
    with pytest.raises(awa.DatabaseError, match="database us"):
        await fleet.database_for(42)


@pytest.mark.parametrize("fault", ["no schema", "read-only"])
async def test_jobs_without_a_key_avoid_a_database_that_refuses_them(
    urls: dict[str, str], fault: str
) -> None:
    if fault == "read-only":
        urls["us"] += " options=-cdefault_transaction_read_only=on"
    async with awa.Fleet(urls, settings=PATIENT) as fleet:
        if fault == "no schema":
            await sql(fleet["us"], "ALTER SCHEMA awa RENAME TO gone")
        for _ in range(20):
            await fleet.insert(Mail())
        assert await sql(fleet["eu"], "SELECT count(*) FROM awa.jobs") == 20


def test_fleet_in_the_environment_can_have_pasted_urls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWA_DATABASES", "eu=postgis://a/eu,us=postgresql+asyncpg://b/us")
    assert list(awa.Fleet().databases) == ["eu", "us"]
