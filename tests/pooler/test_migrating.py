"""Concurrent migrations need no session."""

import asyncio

from awa.core.db import catalog
from awa.core.db.catalog import LANES
from awa.core.db.migrate import migrate
from awa.core.db.pool import connect
from tests.core.db.concurrent_indexes import INDEXES, assert_built
from tests.fixtures.owners import TAKE_BACK, team_of
from tests.pooler.conftest import pooler


async def test_two_programs_build_indexes_behind_a_pooler(pooled_url, conn, monkeypatch):
    known = catalog.migrations
    monkeypatch.setattr(catalog, "migrations", lambda s=LANES: (*known(s), ("9000_new", INDEXES)))
    async with await connect(pooled_url) as one, await connect(pooled_url) as two:
        await asyncio.gather(migrate(one), migrate(two))
    await assert_built(conn)


async def test_upgrade_behind_a_pooler_keeps_the_owner(empty_database_url):
    with team_of(empty_database_url) as team, pooler(team.url, connections=1) as url:
        async with await connect(team.url_as(team.owner)) as conn:
            await migrate(conn)
        team.run(TAKE_BACK)
        async with await connect(url) as conn:
            assert await migrate(conn)
            assert await (await conn.execute("SHOW role")).fetchone() == ("none",)
        assert team.owners() == {team.owner}
