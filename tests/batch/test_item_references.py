"""Items belong to an operation, as if they had a foreign key with ON DELETE CASCADE."""

from typing import Any
from uuid import uuid4

import pytest
from psycopg.errors import ForeignKeyViolation, LockNotAvailable

from awa.batch.submit import submit
from tests.batch.kit import Conn, value

ADD = "INSERT INTO awa.batch_operation_items (operation_id, job_id) SELECT unnest(%s::uuid[]), 1"
OWNERS = "SELECT array_agg(operation_id) FROM awa.batch_operation_items"


async def an_operation(conn: Conn) -> Any:
    return (await submit(conn, "cancel", {"kind": "work"}, {}))["id"]


async def test_item_needs_an_existing_operation(conn: Conn) -> None:
    known = await an_operation(conn)
    with pytest.raises(ForeignKeyViolation):
        await conn.execute(ADD, [[known, uuid4()]])
    await conn.execute(ADD, [[known]])
    await conn.execute("DELETE FROM awa.batch_operation_events")
    with pytest.raises(ForeignKeyViolation):
        await conn.execute("UPDATE awa.batch_operation_items SET operation_id = %s", [uuid4()])
    with pytest.raises(ForeignKeyViolation):
        await conn.execute("UPDATE awa.batch_operations SET id = %s", [uuid4()])


async def test_items_are_deleted_with_their_operation(conn: Conn) -> None:
    first, second = await an_operation(conn), await an_operation(conn)
    await conn.execute(ADD, [[first, second]])
    await conn.execute("DELETE FROM awa.batch_operations WHERE id = %s", [first])
    assert await value(conn, OWNERS) == [second]
    await conn.execute("TRUNCATE awa.batch_operations CASCADE")
    assert await value(conn, OWNERS) is None


async def test_operation_cannot_be_deleted_while_items_are_added(conn: Conn, connect: Any) -> None:
    known, other = await an_operation(conn), await connect()
    await other.execute("SET lock_timeout = 1")
    async with conn.transaction():
        await conn.execute(ADD, [[known]])
        with pytest.raises(LockNotAvailable):
            await other.execute("DELETE FROM awa.batch_operations")
