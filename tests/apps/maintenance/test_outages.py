"""An outage of the database doesn't make live workers look dead, and appears in the timeline."""

import time
from contextlib import asynccontextmanager
from types import SimpleNamespace
from uuid import uuid4

import psycopg
import pytest

import awa
from awa.apps.maintenance.leader import Leader, Timing
from awa.core.db.errors import mapped_errors
from awa.core.db.pool import connect
from awa.core.engine.maintaining.maintenance_tasks import rescue
from awa.core.engine.working.runtimes import register
from tests.guarantees.cluster import cluster

STALE_S = 600


class Database:
    """A database that can be down, and the clock of its candidates."""

    def __init__(self, conn):
        self.conn, self.is_down, self.skipped_s = conn, False, 0
        self.stall_s = 0

    @asynccontextmanager
    async def borrow(self):
        with mapped_errors():
            if self.is_down:
                raise psycopg.OperationalError("the connection is lost")
        if self.stall_s:
            await self.skip(self.stall_s)
        yield self.conn

    async def candidate(self):
        runtime_id = uuid4()
        await register(self.conn, runtime_id, ["maintenance"], {}, "")
        timing = Timing.of(awa.Settings(runtime_stale_s=STALE_S, lease_ttl_s=300))
        return Leader(self.borrow, lambda: runtime_id, timing)

    async def skip(self, seconds):
        self.skipped_s += seconds
        await self.conn.execute("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour'")


@pytest.fixture
def database(conn, monkeypatch):
    made = Database(conn)
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + made.skipped_s)
    monkeypatch.setattr("awa.apps.maintenance.leader.time", clock)
    return made


async def count_dead(conn, now=None, stale_s=STALE_S):
    return (await rescue(conn, stale_after_s=stale_s)).runtimes_declared_dead


@pytest.mark.parametrize("first_call", ["renew", "give_back"])
@pytest.mark.parametrize(("skipped_s", "dead"), [(3600, 0), (0, 1)])
async def test_only_an_outage_gives_runtimes_time_to_reconnect(
    database, conn, first_call, skipped_s, dead
):
    leader = await database.candidate()
    term = await leader.try_to_lead()
    await database.skip(skipped_s)
    await getattr(leader, first_call)(term)
    assert await leader.if_in_contact(count_dead, conn) == dead
    assert await count_dead(conn, stale_s=STALE_S * 2 / 3) == 1 - dead


async def test_rescue_waits_until_the_leader_has_allowed_for_the_outage(database, conn):
    leader = await database.candidate()
    await leader.try_to_lead()
    await database.skip(3600)
    assert await leader.if_in_contact(count_dead, conn) == 0


@pytest.mark.parametrize("was_down", [True, False], ids=["outage", "suspended"])
async def test_timeline_shows_an_outage_once(database, database_url, was_down):
    candidates = [await database.candidate() for _ in range(2)]
    database.is_down = was_down
    for candidate in candidates if was_down else ():
        with pytest.raises(awa.DatabaseError):
            await candidate.try_to_lead()
    await database.skip(3600)
    database.is_down = False
    for candidate in candidates:
        await candidate.try_to_lead()
    async with awa.AsyncClient(database_url) as client:
        events = await client.list_events(action="database")
    assert [event["details"]["seconds"] // 3600 for event in events] == [1] * was_down
    assert all("had no contact for" in event["description"] for event in events)


async def has_full_timeout(conn):
    return await count_dead(conn, stale_s=STALE_S / 3) == 0


@pytest.mark.parametrize("first_call", ["renew", "give_back", "try_to_lead"])
@pytest.mark.parametrize("outage", ["refused", "stalled"])
async def test_outage_gives_runtimes_the_full_timeout(database, conn, first_call, outage):
    leader = await database.candidate()
    term = await leader.try_to_lead()
    if outage == "stalled":
        database.stall_s = 3600
    else:
        database.is_down = True
        with pytest.raises(awa.DatabaseError):
            await leader.renew(term)
        await database.skip(3600)
        database.is_down = False
    await getattr(leader, first_call)(*([] if first_call == "try_to_lead" else [term]))
    assert await has_full_timeout(conn)

    database.stall_s = 0
    await database.skip(3600)  # only the candidate was suspended
    await leader.try_to_lead()
    assert not await has_full_timeout(conn)


async def test_outage_lasts_until_the_extension_of_heartbeats_is_committed(
    database, conn, monkeypatch
):
    leader = await database.candidate()
    term = await leader.try_to_lead()
    with monkeypatch.context() as patch:
        patch.setattr(database, "stall_s", 3600)
        patch.setattr(leader, "_extend_heartbeats", lambda *args: database.skip(3600))
        await leader.renew(term)
    await leader.renew(term)
    assert await has_full_timeout(conn)


@pytest.mark.server
@pytest.mark.parametrize("outage", ["restart", "failover"])
async def test_leader_that_starts_after_an_outage_allows_the_full_timeout(pg_binaries, outage):
    async def replace_leader(conn):
        database = Database(conn)
        await database.skip(3600)
        await conn.execute("UPDATE awa.leases SET expires_at = now()")
        assert await (await database.candidate()).try_to_lead()

    with cluster(pg_binaries, "sync" if outage == "failover" else None) as servers:
        async with awa.AsyncClient(servers.url()) as client:
            await client.migrate()
        async with await connect(servers.url()) as conn:
            await replace_leader(conn)
        servers.primary.halt()
        if outage == "failover":
            servers.promote()
        else:
            servers.primary.restart()
        async with await connect(servers.url()) as conn:
            await replace_leader(conn)
            assert await has_full_timeout(conn)
            await replace_leader(conn)
            assert not await has_full_timeout(conn)


async def test_election_works_if_the_server_hides_its_recovery(database, conn):
    await (await database.candidate()).try_to_lead()
    successor = await database.candidate()
    async with conn.transaction(force_rollback=True):
        await conn.execute("""
            UPDATE awa.leases SET expires_at = now();
            REVOKE EXECUTE ON FUNCTION pg_last_xact_replay_timestamp FROM PUBLIC;
            SELECT awa.grant_role('pg_checkpoint', 'runtime');
            SET LOCAL ROLE pg_checkpoint""")
        assert await successor.try_to_lead()
