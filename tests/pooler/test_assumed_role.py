"""Django's `assume_role` also applies behind a pooler."""

import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

import awa
from awa.core.db import assumed_role
from awa.core.db.pool import connect_like
from tests.pooler.conftest import pooler


async def test_all_connections_assume_the_role(database_url: str) -> None:
    with pooler(database_url, "session") as pooled_url:
        url = make_conninfo(pooled_url, options=assumed_role.added("", "pg_monitor"))
        async with (
            awa.AsyncClient(url) as client,
            client.connection() as pooled,
            await connect_like(client.pool) as of_worker,
            await client.connect_listener() as listener,
        ):
            for conn in (pooled, of_worker, listener):
                assert await (await conn.execute("SELECT current_user")).fetchone() == (
                    "pg_monitor",
                )


@pytest.mark.parametrize("role", ["shop", "Our shop", "back\\slash", "it's", "a\tb"])
@pytest.mark.parametrize("options", ["", "-c role=other -c work_mem=8MB"])
def test_only_the_assumed_role_leaves_the_connection_string(role: str, options: str) -> None:
    url = make_conninfo("dbname=shop", options=assumed_role.added(options, role))
    rest, found = assumed_role.split(url)
    assert (conninfo_to_dict(rest).get("options", ""), found) == (options, role)
    assert assumed_role.split(rest) == (rest, None)
