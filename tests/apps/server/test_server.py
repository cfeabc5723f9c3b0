"""Health checks, metrics, capabilities and the OpenAPI document."""

from typing import Any

import httpx
import pytest

from awa.core.settings import VERSION
from tests.fixtures.api import MOVE, REMOTE, TOKENS, NewApi

REQUESTS = {"PreviewRequest", "SubmitRequest", "OperationChange"}


async def test_health_checks_need_no_token(new_api: NewApi) -> None:
    api = new_api(tokens=TOKENS, peer=REMOTE)
    assert (await api.get("/healthz")).json() == {"status": "ok"}
    assert (await api.get("/readyz")).json()["status"] == "ready"


async def test_metrics_contain_the_counts_of_the_database(api: httpx.AsyncClient) -> None:
    await api.post("/api/batch-ops", json=MOVE)
    response = await api.get("/metrics")
    assert response.headers["content-type"].startswith("text/plain")
    assert 'awa_batch_operations_active{state="pending"} 1.0' in response.text


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, {"actor": "local", "role": "admin", "read_only": False}),
        ({"read_only": True}, {"actor": "local", "role": "admin", "read_only": True}),
        (
            {"tokens": TOKENS, "token": "viewer"},
            {"actor": "grafana", "role": "viewer", "read_only": False},
        ),
    ],
)
async def test_capabilities_list_the_role_and_its_rights(
    new_api: NewApi, options: dict[str, Any], expected: dict[str, Any]
) -> None:
    found = (await new_api(**options).get("/api/capabilities")).json()
    assert found.pop("version") == VERSION
    assert set(found.pop("op_kinds")) >= {"set_priority", "move_queue"}
    assert found == expected


async def test_openapi_describes_errors_and_examples_of_every_endpoint(
    api: httpx.AsyncClient,
) -> None:
    page = (await api.get("/api/openapi.json")).json()
    assert set(page["paths"]) >= {
        "/api/session",
        "/api/batch-ops",
        "/api/batch-ops/{id}",
        "/readyz",
    }
    for path, methods in page["paths"].items():
        for method, described in methods.items():
            assert described["summary"], (method, path)
            for status, response in described["responses"].items():
                if status.startswith(("4", "5")):
                    schema = response["content"]["application/json"]["schema"]
                    assert schema == {"$ref": "#/components/schemas/Problem"}, (method, path)
    schemas = page["components"]["schemas"]
    assert set(schemas) >= REQUESTS
    for name in REQUESTS | {"Operation", "Preview"}:
        assert schemas[name]["examples"], name


async def test_openapi_allows_further_fields_only_in_responses(api):
    schemas = (await api.get("/api/openapi.json")).json()["components"]["schemas"]

    closed = {name for name, model in schemas.items() if model.get("additionalProperties") is False}

    assert not closed & {"JobPage", "OperationPage", "ItemPage"}
    assert closed >= {"SubmitRequest", "PreviewRequest"}


async def test_request_examples_are_accepted(api: httpx.AsyncClient) -> None:
    schemas = (await api.get("/api/openapi.json")).json()["components"]["schemas"]
    for preview in schemas["PreviewRequest"]["examples"]:
        assert (await api.post("/api/batch-ops/preview", json=preview)).status_code == 200
    submitted = [
        await api.post("/api/batch-ops", json=submit)
        for submit in schemas["SubmitRequest"]["examples"]
    ]
    assert {response.status_code for response in submitted} == {201}
    path = f"/api/batch-ops/{submitted[0].json()['id']}"
    for change in schemas["OperationChange"]["examples"]:
        assert (await api.patch(path, json=change)).status_code == 200


async def test_openapi_documents_only_fields_that_an_operation_has(api: httpx.AsyncClient) -> None:
    schemas = (await api.get("/api/openapi.json")).json()["components"]["schemas"]
    response = await api.post("/api/batch-ops", json=MOVE)
    assert set(response.json()) >= set(schemas["Operation"]["properties"])
