"""Delete jobs that ended long ago."""

from typing import Any

import httpx
import pytest
from psycopg import AsyncConnection

from awa.batch.api import operations
from awa.batch.run import retention
from tests.fixtures.api import MOVE, TOKENS, NewApi, error_of, fields_of

NOW = "2026-06-01T00:00:00Z"


async def ended(api: httpx.AsyncClient, conn: AsyncConnection[Any], at: str, items: int = 0) -> str:
    found: str = (await api.post("/api/batch-ops", json=MOVE)).json()["id"]
    await conn.execute(
        "UPDATE awa.batch_operations SET state = 'completed', finalized_at = %s, retention_until "
        "= %s WHERE id = %s",
        (at, "2090-01-01", found),
    )
    await conn.execute(
        "INSERT INTO awa.batch_operation_blocks (operation_id, first_id) SELECT %s, "
        "generate_series(1, %s)",
        (found, items),
    )
    return found


async def left(api: httpx.AsyncClient) -> set[str]:
    return {one["id"] for one in (await api.get("/api/batch-ops")).json()["items"]}


async def test_purge_deletes_only_jobs_that_ended_before_the_given_time(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    await ended(api, conn, "2026-05-31T23:59:59Z", items=7)
    young = await ended(api, conn, NOW)
    active = (await api.post("/api/batch-ops", json=MOVE)).json()["id"]
    response = await api.delete("/api/batch-ops", params={"before": NOW})
    assert response.json() == {"operations": 1, "items": 7, "more": False}
    assert await left(api) == {young, active}


async def test_unfinished_purge_is_reported(
    api: httpx.AsyncClient, conn: AsyncConnection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retention, "CHUNK_ITEMS", 4)
    old = await ended(api, conn, "2026-05-01T00:00:00Z", items=10)
    monkeypatch.setattr(operations, "PURGE_MAX_S", 0.0)
    deleted = 0
    for _ in range(10):
        done = (await api.delete("/api/batch-ops", params={"before": NOW})).json()
        deleted += done["items"]
        if not done["more"]:
            break
        assert done["items"] <= 4
    assert deleted == 10
    assert old not in await left(api)


@pytest.mark.parametrize(
    "before", ["", "yesterday", "2026-06-01T00:00:00", "2026-06-01", "9999-01-01T00:00:00Z"]
)
async def test_invalid_time_is_rejected(api: httpx.AsyncClient, before: str) -> None:
    assert fields_of(await api.delete("/api/batch-ops", params={"before": before})) == {"before"}


async def test_purge_needs_the_role_admin(new_api: NewApi) -> None:
    for role in ("viewer", "operator"):
        response = await new_api(tokens=TOKENS, token=role).delete(f"/api/batch-ops?before={NOW}")
        error_of(response, 403, "forbidden")
    response = await new_api(tokens=TOKENS, token="admin").delete(f"/api/batch-ops?before={NOW}")
    assert response.status_code == 200
    response = await new_api(read_only=True).delete(f"/api/batch-ops?before={NOW}")
    error_of(response, 403, "read_only")
