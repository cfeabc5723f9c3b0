"""A fleet stores jobs only where its workers look, and where their keys belong."""

import asyncio
import json
from unittest.mock import AsyncMock

import asyncpg
import psycopg
import psycopg2
import pytest
import sqlalchemy

import awa
from awa.apps.server.app import create_app
from awa.core.fleet import leaving, roster
from awa.core.fleet.placement import rendezvous
from awa.testing import drain
from tests.apps.fleet.conftest import CITUS, PATIENT, Mail, fill, sql
from tests.fixtures.api import TOKENS
from tests.fixtures.waiting import eventually

KEYS = {rendezvous(["eu", "us"], str(n)): n for n in range(20)}
JOBS = "SELECT count(*) FROM awa.jobs"


@pytest.fixture(autouse=True)
def short_lease(monkeypatch):
    monkeypatch.setattr(roster, "LEASE_S", 0.05)


@pytest.fixture
def urls(urls, second_url, monkeypatch):
    direct = urls | {"us": second_url}  # blocking calls would stop the relay
    monkeypatch.setattr(roster, "RESPONSE_WAIT_S", 60.0)
    monkeypatch.setenv("AWA_DATABASES", json.dumps(direct))
    return direct


@pytest.fixture
def command(bare):
    return lambda *words: asyncio.to_thread(bare, *words)


@pytest.fixture
async def older(urls):
    async with awa.Fleet({"eu": urls["eu"]}, settings=PATIENT) as made:
        await made.migrate()
        yield made


async def greet() -> None: ...


def alchemy(url):
    options = {"creator": lambda: psycopg.connect(url), "poolclass": sqlalchemy.NullPool}
    return sqlalchemy.create_engine("postgresql+psycopg://", **options).connect()


@pytest.mark.parametrize("connect", [psycopg.connect, psycopg2.connect, alchemy])
async def test_connection_must_lead_to_the_database_of_its_key(fleet, urls, server_url, connect):
    task, conn, outside = fleet.task(greet), connect(urls["us"]), connect(server_url)
    with pytest.raises(awa.Conflict, match="isn't in the fleet"):
        task.options(connection=outside).enqueue_sync()
    with pytest.raises(awa.Conflict, match="belongs to the database eu"):
        task.options(connection=conn, key=KEYS["eu"]).enqueue_many_sync([()])
    task.options(connection=conn, key=KEYS["us"]).enqueue_sync()
    task.options(connection=conn).enqueue_sync()
    conn.commit()
    conn.close()
    outside.close()
    assert await sql(fleet["us"], JOBS) == 2


async def test_asyncpg_and_a_blocking_transaction_are_checked(fleet, urls):
    wrong = fleet.task(greet).options(key=KEYS["eu"])
    with awa.Client(urls["us"]) as client, client.transaction() as tx:
        with pytest.raises(awa.Conflict, match="belongs to"):
            wrong.options(connection=tx).enqueue_sync()
        info = tx.aio.connection.info
        login = {name: getattr(info, name) for name in ("host", "port", "user", "password")}
        conn = await asyncpg.connect(database=info.dbname, **login)
    fleet._members.lease.expire()
    with pytest.raises(awa.Conflict, match="belongs to"):
        await wrong.options(connection=conn).enqueue()
    await conn.close()


async def test_member_of_another_fleet_with_the_same_name_is_refused(older, urls):
    async with awa.Fleet({"eu": urls["us"]}, settings=PATIENT) as staging:
        await staging.migrate()
        async with staging.transaction() as tx:
            with pytest.raises(awa.Conflict, match="isn't in the fleet"):
                await older.task(greet).options(connection=tx).enqueue()


@pytest.mark.parametrize("names", [["us"], ["eu", "us"]])
async def test_check_needs_no_second_connection(fleet, urls, names):
    listed = {name: urls[name] for name in names}
    async with (
        awa.Fleet(listed, settings=PATIENT, pool_max_size=1) as small,
        small.transaction(key=KEYS["us"]) as tx,
    ):
        requests = small["us"].pool.get_stats()["requests_num"]
        small._members.lease.expire()
        await small.task(greet).options(connection=tx, key=KEYS["us"]).enqueue()
        assert small["us"].pool.get_stats()["requests_num"] == requests


async def test_connection_to_a_citus_node_follows_a_moved_shard(fleet):
    for group, member in enumerate(fleet.databases.values(), 1):
        await sql(member, CITUS.format(group))
    async with fleet["us"].connection() as conn:
        task = fleet.task(greet).options(connection=conn, key=7)
        await task.enqueue()
        for member in fleet.databases.values():
            await sql(member, "UPDATE pg_dist_placement SET groupid = 1")
        with pytest.raises(awa.Conflict, match="belongs to the database eu"):
            await task.enqueue()


async def test_running_programs_follow_an_addition_whatever_they_list(older, urls, command):
    task = older.task(greet).options(key=KEYS["us"])
    async with awa.Fleet({"us": urls["us"], "eu": urls["eu"]}, settings=PATIENT) as newer:
        await task.enqueue()
        for key in [KEYS["us"], *[None] * 10]:
            await newer.insert(Mail(), key=key)
        assert await sql(older, JOBS) == 12
        assert (await command("migrate")).code == 0
        assert await newer.database_of(await newer.insert(Mail(), key=KEYS["us"])) == "us"
        async with older.transaction() as wrong, newer.transaction(database="us") as right:
            for refused in (task, task.options(connection=wrong)):
                with pytest.raises(awa.Conflict, match="belongs to the database us"):
                    await refused.enqueue()
            await task.options(connection=right).enqueue()
    await older.insert(Mail(), key=KEYS["eu"])
    await command("migrate", "--drain", "us")
    await task.enqueue()
    assert await sql(older, JOBS) == 14


async def test_producer_can_leave_out_a_first_member_to_drain_it(fleet, urls):
    async with awa.Fleet({"eu": urls["eu"]}, settings=PATIENT) as producer:
        assert await producer.database_for(KEYS["us"]) == "eu"


async def test_silent_database_does_not_keep_the_roster_from_a_program(
    fleet, urls, line, monkeypatch
):
    await leaving.drain(fleet._databases, "us")
    monkeypatch.setattr(roster, "RESPONSE_WAIT_S", 0.0)
    async with awa.Fleet({"us": line.url, "eu": urls["eu"]}, settings=PATIENT) as program:
        line.silence()
        await asyncio.wait_for(program.insert(Mail()), 40)
        line.repair()
    assert await sql(fleet["eu"], JOBS) == 1


async def test_burst_of_enqueues_reads_the_roster_once(older, monkeypatch):
    monkeypatch.setattr(roster, "read", read := AsyncMock(wraps=roster.read))
    await asyncio.gather(*(older.insert(Mail(), key=n) for n in range(20)))
    assert read.await_count == 1


async def test_draining_lasts_until_it_is_undone(fleet, command):
    await command("migrate", "--drain", "eu")
    await command("migrate")
    await fleet.insert(Mail(), key=KEYS["eu"])
    await fleet.insert(Mail(), unique_opts={"key": "k"})
    assert await sql(fleet["us"], JOBS) == 2
    assert (await command("--json", "migrate", "--drain", "us")).error["code"] == "conflict"
    await command("migrate", "--undrain", "eu")
    assert await fleet.database_for(KEYS["eu"]) == "eu"


async def test_removed_database_refuses_jobs_until_it_joins_again(fleet, urls):
    await leaving.remove(fleet._databases, "us")
    for options in ("", ", run_at => now() + '1 h'", ", concurrency_key => 'k'"):
        with pytest.raises(awa.Conflict, match="has left its fleet"):
            await sql(fleet["us"], f"SELECT awa.enqueue('a'{options})")
    assert await fleet.database_for(KEYS["us"]) == "eu"
    async with awa.AsyncClient(urls["us"]) as alone:
        await alone.start(["idle"], roles={"worker"})
        await alone.insert(Mail())
        with pytest.raises(awa.Conflict, match="has left the fleet"):
            await fleet.insert(Mail(), database="us")
        async with alone.transaction() as tx:
            with pytest.raises(awa.Conflict, match="has left the fleet"):
                await fleet.task(greet).options(connection=tx).enqueue()
    await fleet.migrate()
    assert await fleet.database_of(await fleet.insert(Mail(), key=KEYS["us"])) == "us"
    triggers = "SELECT count(*) FROM pg_trigger WHERE tgname = 'refuse_after_removal'"
    assert await sql(fleet["us"], triggers) == 0


async def test_removal_waits_for_an_open_enqueue(fleet):
    await sql(fleet["us"], "ALTER FUNCTION awa.guard_removal SET lock_timeout = '60s'")
    waits = """SELECT count(*) FROM pg_stat_activity
                WHERE datname = current_database() AND wait_event_type = 'Lock'"""
    async with fleet.transaction(database="us") as tx:
        await tx.insert(Mail())
        removal = asyncio.create_task(leaving.remove(fleet._databases, "us"))
        await eventually(lambda: sql(fleet["us"], waits))
    with pytest.raises(awa.Conflict, match="1 open job"):
        await removal
    await fill(fleet, us=1)


async def test_removal_names_what_stays_behind(fleet, command):
    fleet.task(Mail, max_attempts=1)(lambda job: 1 / 0)
    await fleet.set_dlq("mail", True)
    await fill(fleet, us=2)
    await drain(fleet["us"], "mail")
    await fleet["us"].set_cron_job("report", "@yearly", Mail())
    result = (await command("--json", "migrate", "--remove", "us")).document
    assert (result["dead_letters"], result["schedules"]) == ({"mail": 2}, 1)
    assert "2 dead letters (mail: 2)" in result["warnings"][0]


async def test_leaving_is_previewed_with_keys_and_pinned_schedules(fleet, command):
    fleet.periodic("everywhere", "@yearly", Mail())
    fleet.periodic("pinned", "@yearly", Mail(), database="us")
    await fleet.start(["idle"], roles={"worker"})
    await fleet.insert(Mail(), key=KEYS["eu"], unique_opts={"key": "stays"})
    job = await fleet.insert(Mail(), key=KEYS["us"], unique_opts={"key": "k"})
    for options, holder in ((["--preview"], "us"), ([], "eu")):
        result = (await command("--json", "migrate", "--drain", "us", *options)).document
        assert "1 open job has a unique key" in result["warnings"][0]
        assert await fleet.database_for(KEYS["us"]) == holder
    await fleet.cancel(job.id)
    for options, removed in ((["--preview"], 0), ([], 1)):
        result = (await command("--json", "migrate", "--remove", "us", *options)).document
        assert result["pinned_schedules"] == ["pinned"]
        assert "database=" in result["warnings"][0]
        assert await sql(fleet["us"], "SELECT count(removed_at) FROM awa.fleet_members") == removed


async def test_job_that_arrives_after_the_removal_is_reported(fleet, command):
    await fleet.start(["idle"], roles={"worker"})
    await leaving.remove(fleet._databases, "us")
    await sql(fleet["us"], "SELECT awa.enqueue('a', run_at => now() + '1 h')")
    report = (await command("--json", "doctor")).out
    assert "us has left the fleet, but has 1 open job" in report
    assert "refuse_after_removal" not in report
    assert "1 open job" in (await command("migrate", "--remove", "us")).err


async def test_addition_is_previewed_and_needs_confirmation(older, urls, command):
    older.periodic("billing", "@yearly", Mail())
    await older.start(["idle"], roles={"worker"})
    await older["eu"].set_queue_limits("mail", max_running=3, rate_limit=5)
    await older["eu"].create_rule("limit", {"max_running": 2}, {"kind": "invoice"})
    jobs = await older.insert_many([Mail(n) for n in range(3)], unique_opts={"by_args": True})
    await older.cancel(jobs[0].id)
    await older.insert_many([Mail()] * 3, concurrency_key="k")
    await older.insert(Mail(), ordering_key="k")
    seen = (await command("--json", "migrate", "--preview")).document
    assert {effect["code"]: effect["count"] for effect in seen["effects"]} == {
        "unique_keys": 2,
        "concurrency_keys": 3,
        "ordering_keys": 1,
        "schedules": 1,
        "limits": 3,
    }
    assert (await command("--json", "migrate")).error["details"] == seen
    assert await sql(older, "SELECT count(*) FROM awa.fleet_members") == 1
    assert "from 3 to 6 running jobs" in " ".join((await command("migrate", "--yes")).out.split())
    again = await command("migrate")
    assert (again.code, "No worker runs in us yet" in again.out) == (0, True)


async def test_command_line_and_api_place_keys_unless_a_function_does(
    fleet, urls, command, new_api
):
    app = create_app(urls, tokens=TOKENS)
    api, enqueue = new_api(app=app, token="admin"), ("--json", "enqueue", "--kind", "a", "--key")
    for name, key in KEYS.items():
        await command(*enqueue, str(key))
        await api.post("/api/jobs", json={"kind": "a", "key": key})
        await api.post("/api/jobs", json={"jobs": [{"kind": "a"}] * 2, "key": str(key)})
        assert await sql(fleet[name], JOBS) == 4
    assert "pass key" in (await api.post("/api/jobs", json={"kind": "a"})).text
    job = {"kind": "a", "key": KEYS["us"]}
    assert (await api.post("/db/eu/api/jobs", json=job)).status_code == 422
    assert "--database" in (await command(*enqueue, "1", "--database", "eu")).err
    async with awa.Fleet(urls, placement=lambda key: "eu", settings=PATIENT) as ruled:
        await ruled.start(["idle"], roles={"worker"})
    assert "placement function" in (await api.post("/api/jobs", json=job)).text
    assert "placement function" in (await command(*enqueue, "1")).err
    await app.state.served.close()
