"""The table of items becomes a view, which keeps what users have attached to the table."""

import psycopg
import pytest

from awa.core.db.migrate import migrate
from awa.core.db.pool import connect
from awa.core.errors import DatabaseError
from tests.conftest import STORAGE
from tests.fixtures.owners import team_of
from tests.upgrades.releases import RELEASES, Version, check_out

pytestmark = pytest.mark.slow

RELEASE_2_0 = RELEASES[18]
ATTACH = """
GRANT USAGE ON SCHEMA awa TO {guest}, {second};
GRANT SELECT ON awa.batch_operation_items TO {guest};
GRANT SELECT (job_id) ON awa.batch_operation_items TO {second};
CREATE VIEW public.report WITH (security_barrier) AS SELECT job_id FROM awa.batch_operation_items;
CREATE MATERIALIZED VIEW public.frozen AS SELECT job_id FROM awa.batch_operation_items;
"""
LIST = """
SELECT awa.list_items(awa.submit_batch_operation('cancel', '{"queue": "q"}', '{}'),
                      ARRAY[awa.pending_item(1), awa.pending_item(2)], NULL)
"""


async def test_grants_and_views_pass_to_the_view_and_other_dependents_are_named(empty_database_url):
    with team_of(empty_database_url) as team:
        team.run("REVOKE {owner} FROM {second}")
        Version(check_out(RELEASE_2_0), team.url).migrate("--storage", STORAGE)
        team.run(ATTACH)
        async with await connect(team.url) as conn:
            with pytest.raises(DatabaseError, match="frozen depends on table"):
                await migrate(conn)
            team.run("DROP MATERIALIZED VIEW public.frozen")
            await migrate(conn)
        team.run(LIST)

        assert team.run("SELECT job_id FROM public.report ORDER BY 1") == [1, 2]
        options = "SELECT reloptions FROM pg_class WHERE relname = 'report'"
        assert team.run(options) == [["security_barrier=true"]]
        for role in (team.guest, team.second):
            assert team.run("SELECT count(job_id) FROM awa.batch_operation_items", role) == [2]
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            team.run("SELECT before FROM awa.batch_operation_items", team.second)
