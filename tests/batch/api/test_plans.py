"""Plan tokens over HTTP, and the response if the backlog has changed."""

import json
from datetime import timedelta
from typing import Any

import httpx
import pytest
from psycopg import AsyncConnection

from awa.core.settings import Settings
from tests.fixtures.api import MOVE, TOKENS, NewApi, error_of, fields_of
from tests.fixtures.plans import aged, unbounded


async def enqueue(conn: AsyncConnection[Any], count: int, queue: str = "email") -> None:
    await conn.execute(
        "SELECT awa.enqueue('send', queue => %s) FROM generate_series(1, %s)", [queue, count]
    )


async def operations(conn: AsyncConnection[Any]) -> int:
    row = await (await conn.execute("SELECT count(*) FROM awa.batch_operations")).fetchone()
    assert row is not None
    return int(row[0])


async def planned(api: httpx.AsyncClient, **changed: Any) -> dict[str, Any]:
    response = await api.post("/api/batch-ops/preview", json=MOVE | changed)
    assert response.status_code == 200, response.text
    preview: dict[str, Any] = response.json()
    return preview


async def submit(api: httpx.AsyncClient, token: Any, **changed: Any) -> httpx.Response:
    return await api.post("/api/batch-ops", json=MOVE | {"plan_token": token} | changed)


async def test_preview_returns_estimate_and_plan_token(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    await enqueue(conn, 30)
    seen = await planned(api)
    assert seen["breakdown"]["queue"] == {"email": 30}
    assert (seen["noop"], seen["ineligible"]) == (0, {})
    assert set(seen["estimate"]) == {"duration_s", "rate_per_s", "measured"}
    assert seen["plan_token"].startswith("awa1.")
    assert (await submit(api, seen["plan_token"])).status_code == 201


@unbounded
async def test_changed_backlog_returns_409_with_the_difference(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    await enqueue(conn, 30)
    token = (await planned(api))["plan_token"]
    await enqueue(conn, 20)
    error = error_of(await submit(api, token), 409, "plan_drifted")
    assert ("30" in error["message"], "50" in error["message"]) == (True, True)
    assert error["details"]["difference"] == 20
    assert error["details"]["queues"] == [
        {"queue": "email", "planned": 30, "now": 50, "difference": 20}
    ]
    assert token not in str(error)
    assert await operations(conn) == 0
    assert (await submit(api, (await planned(api))["plan_token"])).status_code == 201


async def test_plan_token_of_another_operation_returns_422(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    await enqueue(conn, 3)
    token = (await planned(api))["plan_token"]
    assert fields_of(await submit(api, token, filter={"queue": "sms"})) == {"filter"}
    assert fields_of(await submit(api, token, spec={"queue": "x"})) == {"spec"}
    other = {"op_kind": "set_priority", "spec": {"priority": 1}}
    assert fields_of(await submit(api, token, **other)) == {"op_kind", "spec"}
    assert await operations(conn) == 0


@pytest.mark.parametrize(
    "token", ["", "x", 7, [], "awa1.e30.e30", "\ud800.x.y", "awa1.\u0000.x", "y" * 100_000]
)
async def test_plan_token_of_another_database_returns_422(
    api: httpx.AsyncClient, conn: AsyncConnection[Any], token: Any
) -> None:
    response = await api.post(
        "/api/batch-ops",
        content=json.dumps(MOVE | {"plan_token": token}),
        headers={"content-type": "application/json"},
    )
    assert fields_of(response) <= {"plan_token", "body"}, response.text
    assert await operations(conn) == 0


async def test_altered_plan_token_returns_422(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    await enqueue(conn, 3)
    token = (await planned(api))["plan_token"]
    head, payload, signature = token.split(".")
    for wrong in (
        f"{head}.{payload[:-1]}A.{signature}",
        f"{head}.{payload}.{signature[::-1]}",
        token[:-1],
    ):
        assert fields_of(await submit(api, wrong)) == {"plan_token"}
    assert await operations(conn) == 0


async def test_expired_plan_token_returns_409(
    api: httpx.AsyncClient, conn: AsyncConnection[Any], database_url: str
) -> None:
    await enqueue(conn, 3)
    token = (await planned(api))["plan_token"]
    old = aged(database_url, token, timedelta(hours=2))
    error = error_of(await submit(api, old), 409, "plan_expired")
    assert set(error["details"]) == {"made_at", "expires_at"}
    assert await operations(conn) == 0


async def test_tolerance_is_a_setting_of_the_server(
    new_api: NewApi, conn: AsyncConnection[Any]
) -> None:
    await enqueue(conn, 30)
    api = new_api(settings=Settings(plan_drift_percent=100))
    token = (await planned(api))["plan_token"]
    await enqueue(conn, 30)
    assert (await submit(api, token)).status_code == 201


async def test_plan_token_is_valid_on_all_servers(
    new_api: NewApi, conn: AsyncConnection[Any]
) -> None:
    await enqueue(conn, 3)
    token = (await planned(new_api(tokens=TOKENS, token="viewer")))["plan_token"]
    assert (await submit(new_api(tokens=TOKENS, token="viewer"), token)).status_code == 403
    assert (await submit(new_api(tokens=TOKENS, token="operator"), token)).status_code == 201
