"""Preview, submit, list and cancel operations over HTTP."""

from typing import Any
from uuid import UUID, uuid4

import httpx
import pytest
from psycopg import AsyncConnection

from tests.fixtures.api import MOVE, TOKENS, NewApi, error_of, fields_of


@pytest.fixture
async def jobs(conn: AsyncConnection[Any]) -> list[int]:
    """Three jobs in the queue `email`, and one in another queue."""
    cursor = await conn.execute(
        "SELECT awa.enqueue('send', queue => q) FROM unnest('{email,email,email,other}'::text[]) q"
    )
    return [row[0] for row in await cursor.fetchall()]


async def operations(conn: AsyncConnection[Any]) -> int:
    row = await (await conn.execute("SELECT count(*) FROM awa.batch_operations")).fetchone()
    assert row is not None
    return int(row[0])


async def submitted(api: httpx.AsyncClient, **more: Any) -> dict[str, Any]:
    response = await api.post("/api/batch-ops", json=MOVE | more)
    assert response.status_code == 201, response.text
    operation: dict[str, Any] = response.json()
    return operation


async def test_preview_returns_count_and_sample_without_changes(
    api: httpx.AsyncClient, jobs: list[int], conn: AsyncConnection[Any]
) -> None:
    response = await api.post("/api/batch-ops/preview", json=MOVE)
    assert response.status_code == 200, response.text
    preview = response.json()
    assert preview["total_matched"] == 3
    assert [job["id"] for job in preview["sample"]] == jobs[:3]
    assert set(preview["sample"][0]) >= {"id", "kind", "queue", "state"}
    assert await operations(conn) == 0


async def test_submit_returns_the_operation(api: httpx.AsyncClient, conn, jobs: list[int]) -> None:
    operation = await submitted(api, reason="mail provider is down")
    assert str(UUID(operation["id"])) == operation["id"]
    table = await conn.execute("SELECT * FROM awa.batch_operations")
    assert {column.name for column in table.description} - set(operation) == set()
    assert operation["state"] == "pending"
    assert operation["submitted_by"] == "local"
    assert operation["reason"] == "mail provider is down"
    assert operation["filter"] == MOVE["filter"]
    assert operation["spec"] == MOVE["spec"]


async def test_submit_and_get_return_the_same_document(api: httpx.AsyncClient) -> None:
    operation = await submitted(api)
    response = await api.get(f"/api/batch-ops/{operation['id']}")
    assert response.status_code == 200
    assert "escalations" in operation.pop("warnings")[0]
    assert operation.pop("unconfirmed") == []
    assert response.json() == operation


async def test_operation_records_the_token_name_as_submitter(
    new_api: NewApi, conn: AsyncConnection[Any]
) -> None:
    api = new_api(tokens=TOKENS, token="operator")
    assert (await submitted(api))["submitted_by"] == "deploy"
    response = await api.post("/api/batch-ops", json=MOVE | {"submitted_by": "root"})
    assert fields_of(response) == {"submitted_by"}
    assert await operations(conn) == 1


async def test_empty_filter_needs_a_confirmation(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    everything = MOVE | {"filter": {}}
    assert fields_of(await api.post("/api/batch-ops", json=everything)) == {"filter"}
    nothing = MOVE | {"filter": {"ids": []}}
    assert fields_of(await api.post("/api/batch-ops", json=nothing)) == {"filter"}
    assert await operations(conn) == 0
    assert (await api.post("/api/batch-ops/preview", json=everything)).status_code == 200
    assert (await submitted(api, filter={}, all=True))["filter"] == {}
    assert (await submitted(api, filter={}, allow_all=True))["filter"] == {}


async def test_submission_with_the_same_idempotency_key_returns_the_first_operation(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    first = await submitted(api, idempotency_key="incident-7")
    assert (await submitted(api, idempotency_key="incident-7"))["id"] == first["id"]
    other = MOVE | {"spec": {"queue": "elsewhere"}, "idempotency_key": "incident-7"}
    error = error_of(await api.post("/api/batch-ops", json=other), 409, "conflict")
    assert error["details"] == {"id": first["id"]}
    assert await operations(conn) == 1


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"op_kind": "set_prioritty"}, "op_kind"),
        ({"op_kind": 7}, "op_kind"),
        ({"filter": {"queu": "email"}}, "queu"),
        ({"filter": {"state": "completed"}}, "state"),
        ({"filter": {"state": "nowhere"}}, "state"),
        ({"filter": {"queue": 7}}, "queue"),
        ({"filter": {"queue": ""}}, "queue"),
        ({"filter": {"ids": ["1"]}}, "ids[0]"),
        ({"filter": {"ids": [2**63]}}, "ids[0]"),
        ({"filter": {"created_at_gte": "2026-06-01T00:00:00"}}, "created_at_gte"),
        (
            {
                "filter": {
                    "created_at_gte": "2026-06-02T00:00:00Z",
                    "created_at_lt": "2026-06-01T00:00:00Z",
                }
            },
            "created_at_gte",
        ),
        ({"filter": []}, "filter"),
        ({"filter": None}, "filter"),
        ({"spec": {"queue": "x" * 201}}, "queue"),
        ({"spec": {"queue": "x", "priority": 5}}, "priority"),
        ({"spec": {"queue": "x", "priority": 0}}, "priority"),
        ({"spec": {}}, "queue"),
        ({"spec": "x"}, "spec"),
        ({"filtr": {}}, "filtr"),
    ],
)
@pytest.mark.parametrize("path", ["/api/batch-ops", "/api/batch-ops/preview"])
async def test_invalid_input_is_rejected_by_field(
    api: httpx.AsyncClient,
    conn: AsyncConnection[Any],
    path: str,
    change: dict[str, Any],
    field: str,
) -> None:
    response = await api.post(path, json=MOVE | change)
    assert {name.removeprefix("filter.").removeprefix("spec.") for name in fields_of(response)} == {
        field
    }
    assert await operations(conn) == 0


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"all": "yes"}, "all"),
        ({"reason": "x" * 2_001}, "reason"),
        ({"reason": 7}, "reason"),
        ({"idempotency_key": ""}, "idempotency_key"),
    ],
)
async def test_fields_only_for_submit_are_checked(
    api: httpx.AsyncClient, change: dict[str, Any], field: str
) -> None:
    assert fields_of(await api.post("/api/batch-ops", json=MOVE | change)) == {field}


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ([], "body"),
        (MOVE | {"filter": []}, "filter"),
        (MOVE | {"op_kind": 3}, "op_kind"),
        (MOVE | {"all": "yes"}, "all"),
    ],
)
async def test_value_of_the_wrong_type_is_rejected_with_its_field(
    api: httpx.AsyncClient, body: object, field: str
) -> None:
    response = await api.post("/api/batch-ops", json=body)
    assert fields_of(response) == {field}


@pytest.mark.parametrize(
    ("query", "value"),
    [
        ("limit=0", "1"),
        ("limit=1001", "1000"),
        ("limit=ten", "number"),
        ("state=nowhere", "'pending', 'scanning', "),
    ],
)
async def test_unknown_parameter_is_rejected_with_the_valid_ones(
    api: httpx.AsyncClient, query: str, value: str
) -> None:
    response = await api.get(f"/api/batch-ops?{query}")
    assert fields_of(response) == {query.partition("=")[0]}
    assert value in error_of(response, 422, "invalid")["message"]


async def test_misspelt_field_gets_a_suggestion(api: httpx.AsyncClient) -> None:
    response = await api.post("/api/batch-ops", json=MOVE | {"filter": {"queu": "email"}})
    assert "'queue'" in error_of(response, 422, "invalid")["message"]
    response = await api.post("/api/batch-ops", json=MOVE | {"reasn": "…"})
    assert "'reason'" in error_of(response, 422, "invalid")["message"]


async def test_pages_contain_each_operation_once(api: httpx.AsyncClient) -> None:
    expected = [(await submitted(api))["id"] for _ in range(5)][::-1]
    seen: list[str] = []
    cursor: str | None = None
    for _ in range(3):
        params = {"limit": "2"} | ({"cursor": cursor} if cursor else {})
        page = (await api.get("/api/batch-ops", params=params)).json()
        assert set(page) == {"items", "next_cursor"}
        seen += [listed["id"] for listed in page["items"]]
        await submitted(api)  # a new operation doesn't change the following pages
        cursor = page["next_cursor"]
    assert seen == expected
    assert cursor is None


async def test_operations_can_be_filtered_by_state(api: httpx.AsyncClient) -> None:
    waiting, ended = (await submitted(api))["id"], (await submitted(api))["id"]
    await api.patch(f"/api/batch-ops/{ended}", json={"state": "cancelling"})
    page = (await api.get("/api/batch-ops", params={"state": "pending"})).json()
    assert [listed["id"] for listed in page["items"]] == [waiting]
    page = (await api.get("/api/batch-ops", params={"state": "running"})).json()
    assert page == {"items": [], "next_cursor": None}


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("state=nowhere", "state"),
        ("state=", "state"),
        ("limit=0", "limit"),
        ("limit=1001", "limit"),
        ("limit=ten", "limit"),
        ("cursor=nonsense", "cursor"),
        ("cursor=%FF%FF", "cursor"),
        ("cursor=%00", "cursor"),
        ("stat=running", "stat"),
        ("limit=1&limit=2", "limit"),
    ],
)
async def test_invalid_query_is_rejected_by_parameter(
    api: httpx.AsyncClient, query: str, field: str
) -> None:
    assert fields_of(await api.get(f"/api/batch-ops?{query}")) == {field}


async def test_pending_operation_is_cancelled_at_once(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    operation = await submitted(api)
    response = await api.patch(
        f"/api/batch-ops/{operation['id']}", json={"state": "cancelling", "reason": "a mistake"}
    )
    assert response.status_code == 200, response.text
    assert response.json()["state"] == "cancelled"
    events = await conn.execute(
        "SELECT actor, from_state, to_state, reason FROM awa.batch_operation_events ORDER BY id "
        "DESC LIMIT 1"
    )
    assert await events.fetchone() == ("local", "pending", "cancelled", "a mistake")


async def test_running_operation_is_cancelled_after_its_chunk(
    api: httpx.AsyncClient, conn: AsyncConnection[Any]
) -> None:
    operation = await submitted(api)
    await conn.execute("UPDATE awa.batch_operations SET state = 'running'")
    response = await api.patch(f"/api/batch-ops/{operation['id']}", json={"state": "cancelling"})
    assert response.json()["state"] == "cancelling"


@pytest.mark.parametrize("state", ["completed", "failed", "cancelled", "cancelling"])
async def test_second_cancel_returns_409_with_the_current_state(
    api: httpx.AsyncClient, conn: AsyncConnection[Any], state: str
) -> None:
    operation = await submitted(api)
    await conn.execute("UPDATE awa.batch_operations SET state = %s", (state,))
    response = await api.patch(f"/api/batch-ops/{operation['id']}", json={"state": "cancelling"})
    error = error_of(response, 409, "conflict")
    assert error["details"]["state"] == state
    assert state in error["message"]


async def test_unknown_operation_returns_404(api: httpx.AsyncClient) -> None:
    for wanted in (uuid4(), "no-id", "1"):
        path = f"/api/batch-ops/{wanted}"
        error_of(await api.get(path), 404, "not_found")
        error_of(await api.patch(path, json={"state": "cancelling"}), 404, "not_found")
