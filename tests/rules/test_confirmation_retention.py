"""A permanent rule doesn't collect the confirmations of every worker that ever ran."""

from uuid import uuid4

from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task


async def test_confirmations_are_deleted_when_their_runtime_is_settled_or_gone(world, client):
    rule = await client.create_rule("hold", {}, {"kind": "k"})
    settled = await World.on(world.conn)
    await world.conn.execute(
        "UPDATE awa.runtimes SET state = 'stopped', ended_at = now(), settled = true WHERE id = %s",
        [settled.runtime_id],
    )
    await world.conn.execute(
        "INSERT INTO awa.rule_confirmations SELECT %s, unnest(%s)",
        [rule["id"], [world.runtime_id, settled.runtime_id, uuid4()]],
    )
    assert await maintenance_task("confirmation-retention")(world.conn) == 2
    assert await world.fetch("SELECT runtime_id FROM awa.rule_confirmations") == (world.runtime_id,)
