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
from awa.core.engine.maintaining.maintenance_tasks import rescue
from awa.core.engine.working.runtimes import register

STALE_S = 600


class Database:
    """A database that can be down, and the clock of its candidates."""

    def __init__(self, conn):
        self.conn, self.is_down, self.skipped_s = conn, False, 0

    @asynccontextmanager
    async def borrow(self):
        with mapped_errors():
            if self.is_down:
                raise psycopg.OperationalError("the connection is lost")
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
