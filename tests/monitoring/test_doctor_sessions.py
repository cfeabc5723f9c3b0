"""`awa doctor` reports sessions that it can't see, and standbys that are missing."""

from awa.core.db.pool import connect
from awa.embedded.postgres import Server
from awa.monitoring.diagnosing import diagnosis, installation
from tests.conftest import Connect
from tests.embedded.helpers import run


async def test_hidden_transaction_of_another_role_is_not_called_young(connect: Connect) -> None:
    doctor, other = await connect(), await connect()
    await doctor.execute("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA awa TO pg_read_all_data")
    await doctor.execute("SET ROLE pg_read_all_data")
    async with other.transaction():
        await other.execute("SELECT pg_current_xact_id()")
        (found,) = [one for one in await diagnosis.examine(doctor) if one.code == "transactions"]
    assert "pg_read_all_stats" in found.detail


async def test_missing_synchronous_standby_is_a_problem(own_server: Server) -> None:
    async def codes() -> set[str]:
        async with await connect(own_server.url()) as conn:
            return {one.code for one in await installation.examine(conn)}

    assert "no_standby" not in await codes()
    run(own_server, "ALTER SYSTEM SET synchronous_standby_names = 'gone'")
    own_server.halt()
    own_server.restart()
    assert "no_standby" in await codes()
