"""Undo operations over HTTP."""

from typing import Any
from uuid import uuid4

import httpx
import pytest
from psycopg import AsyncConnection

from awa.batch.submit import submit
from tests.batch.kit import add_jobs, new_runner, pool_of, run_to_end
from tests.fixtures.api import TOKENS, NewApi, error_of, fields_of

Conn = AsyncConnection[Any]


@pytest.fixture
async def moved(database_url: str, conn: Conn) -> str:
    """Return the path of an operation that has moved three jobs."""
    await add_jobs(conn, 3, queue="a")
    operation = await submit.submit(conn, "move_queue", {"queue": "a"}, {"queue": "b"})
    await lead(database_url, conn)
    return f"/api/batch-ops/{operation['id']}"


async def lead(database_url: str, conn: Conn) -> None:
    """Run all pending operations."""
    async with pool_of(database_url) as pool:
        await run_to_end(await new_runner(conn, pool))


async def test_operation_can_be_undone_after_a_preview(
    new_api: NewApi, conn: Conn, database_url: str, moved: str
) -> None:
    api = new_api(tokens=TOKENS, token="operator")
    seen = await api.post(f"{moved}/undo/preview")
    assert seen.status_code == 200, seen.text
    assert (seen.json()["total_matched"], seen.json()["ineligible"]) == (3, {})
    body = {"reason": "wrong queue", "plan_token": seen.json()["plan_token"], "max_jobs": 2}
    response = await api.post(f"{moved}/undo", json=body)
    assert response.status_code == 201, response.text
    begun = response.json()
    assert (begun["op_kind"], begun["state"]) == ("undo", "pending")
    assert (begun["submitted_by"], begun["reason"]) == ("deploy", "wrong queue")
    assert moved.endswith(begun["undo_of"])
    await lead(database_url, conn)
    first = (await api.get(moved)).json()
    assert first["undos"] == [
        {"id": begun["id"], "state": "completed", "total_matched": 2, "processed": 2}
    ]
    assert (await api.post(f"{moved}/undo")).json()["priority"] == 2, "a body is not needed"


async def test_undo_of_an_active_operation_returns_409(
    api: httpx.AsyncClient, conn: Conn, database_url: str, moved: str
) -> None:
    begun = (await api.post(f"{moved}/undo")).json()
    for path in (f"{moved}/undo", f"{moved}/undo/preview"):
        error = error_of(await api.post(path), 409, "conflict")
        assert error["details"] == {
            "state": "completed",
            "undo": begun["id"],
            "undo_state": "pending",
        }
    path = f"/api/batch-ops/{begun['id']}/undo"
    assert error_of(await api.post(path), 409, "conflict")["details"] == {"state": "pending"}
    await lead(database_url, conn)
    error = error_of(await api.post(f"{moved}/undo"), 409, "conflict")
    assert error["details"]["undo_state"] == "completed"
    assert (await api.post(path)).status_code == 201, "the undo can be undone"


async def test_unknown_operation_returns_404(api: httpx.AsyncClient) -> None:
    for path in ("undo", "undo/preview"):
        error_of(await api.post(f"/api/batch-ops/{uuid4()}/{path}"), 404, "not_found")


async def test_undo_with_fewer_jobs_than_planned_is_accepted(
    api: httpx.AsyncClient, conn: Conn, moved: str
) -> None:
    token = (await api.post(f"{moved}/undo/preview")).json()["plan_token"]
    (job,) = await (await conn.execute("SELECT min(id) FROM awa.jobs")).fetchall()
    await api.post(f"/api/jobs/{job[0]}/cancel")
    response = await api.post(f"{moved}/undo", json={"plan_token": token})
    assert response.status_code == 201


@pytest.mark.parametrize(
    "body", [{"priority": 5}, {"max_jobs": 0}, {"filter": {"kin": "a"}}, {"plan_token": "x"}]
)
async def test_invalid_options_are_rejected(
    api: httpx.AsyncClient, moved: str, body: dict[str, Any]
) -> None:
    error_of(await api.post(f"{moved}/undo", json=body), 422, "invalid")


async def test_viewer_can_preview_an_undo_but_not_submit_it(new_api: NewApi, moved: str) -> None:
    viewer = new_api(tokens=TOKENS, token="viewer")
    assert (await viewer.post(f"{moved}/undo/preview")).status_code == 200
    error_of(await viewer.post(f"{moved}/undo"), 403, "forbidden")


async def test_undo_cannot_be_submitted_as_an_operation_kind(api: httpx.AsyncClient) -> None:
    body = {"op_kind": "undo", "filter": {"queue": "a"}, "spec": {}}
    assert fields_of(await api.post("/api/batch-ops", json=body)) == {"op_kind"}
