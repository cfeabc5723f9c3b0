"""A stage for the relay, with a listener that records what idle workers would hear."""

from contextlib import asynccontextmanager

import pytest

from awa.apps.worker.relay.term import RelayTerm
from awa.core.db import run


class Stage:
    """An idle worker and an idle leader, and a relay whose steps the test takes."""

    def __init__(self, conn, listener):
        self.conn = conn
        self.listener = listener

    @asynccontextmanager
    async def borrow(self):
        yield self.conn

    async def take(self, *, is_heavy=True):
        taken = await run.row(self.conn, "awa.take_relay", {"is_heavy": is_heavy})
        return taken["lease"] and RelayTerm(self.borrow, taken["lease"], taken["seen"], [])

    async def start(self):
        """Return a relay on which producers rely."""
        term = await self.take()
        assert await term.renew(is_heavy=True)
        assert term.is_relied_on
        await self.heard()
        return term

    async def shift_clock(self, seconds):
        await self.conn.execute(f"""
            CREATE OR REPLACE FUNCTION awa.clock_us() RETURNS bigint LANGUAGE sql VOLATILE
            RETURN ((date_part('epoch', clock_timestamp()) + {seconds}) * 1e6)::bigint""")

    async def heard(self, channel=None):
        """Return the payloads since the last call. Those for the relay count only on request."""
        await self.conn.execute("NOTIFY barrier")
        notes = []
        while not any(note.channel == "barrier" for note in notes):
            notes += [note async for note in self.listener.notifies(stop_after=1)]
        channels = [channel] if channel else ["awa_ready", "awa_ended", "awa_control"]
        return [note.payload for note in notes if note.channel in channels]


@pytest.fixture
async def stage(world, connect):
    """A stage on which a lease lasts for an hour."""
    await world.conn.execute("""
        CREATE OR REPLACE FUNCTION awa.relay_lease_us() RETURNS bigint
        LANGUAGE sql IMMUTABLE RETURN 3600e6::bigint""")
    listener = await connect()
    await run.script(listener, "worker/listen")
    await listener.execute("LISTEN barrier; LISTEN awa_ended")
    await listener.execute("SELECT awa.mark_idle('default'), awa.mark_idle('')")
    return Stage(await connect(), listener)
