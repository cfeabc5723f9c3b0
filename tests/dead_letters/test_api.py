"""Dead letters over HTTP."""

import httpx
import pytest
from psycopg import AsyncConnection

from awa.dead_letters import api as dead_letters_api
from awa.dead_letters import service as dead_letters
from tests.fixtures.api import TOKENS, NewApi, error_of
from tests.fixtures.engine import World


@pytest.fixture
async def letters(conn: AsyncConnection[object]) -> list[int]:
    """Five dead letters with two causes, one with a secret."""
    world = await World.on(conn)
    await dead_letters.enable(conn, "default", True)
    for error, jobs in (("refused", 3), ("timeout", 2)):
        await world.enqueue(jobs, kind="send", args_json='{"password": "hunter2"}')
        claimed = await world.claim()
        await world.finish(claimed, "failed", error={"error": error, "kind": "E"})
    rows, _ = await dead_letters.page(conn, dead_letters.DeadLetterFilter())
    return [row["id"] for row in rows]


async def test_dead_letters_are_listed_in_pages_without_secrets(
    api: httpx.AsyncClient, letters: list[int]
) -> None:
    first = (await api.get("/api/dlq", params={"limit": 3})).json()
    rest = (await api.get("/api/dlq", params={"cursor": first["next_cursor"]})).json()
    assert [row["id"] for row in first["items"] + rest["items"]] == letters
    assert {row["args"]["password"] for row in first["items"]} == {"•••"}


@pytest.mark.usefixtures("letters")
async def test_depth_is_returned_by_queue_and_cause(api: httpx.AsyncClient) -> None:
    found = (await api.get("/api/dlq/depth")).json()
    assert [(row["queue"], row["depth"]) for row in found["queues"]] == [("default", 5)]
    assert [(row["error"], row["depth"]) for row in found["causes"]] == [
        ("refused", 3),
        ("timeout", 2),
    ]


async def test_dead_letter_can_be_retried_in_another_queue(
    api: httpx.AsyncClient, letters: list[int]
) -> None:
    path = f"/api/dlq/{letters[0]}/retry"
    response = (await api.post(path, json={"queue": "quarantine", "priority": 4})).json()
    assert "quarantine" in response.pop("warnings")[0]
    assert response == {"id": letters[0], "state": "available", "queue": "quarantine"}
    error = error_of(await api.post(path), 409, "conflict")
    assert error["details"] == {"state": "available"}
    error_of(await api.post("/api/dlq/999999/retry"), 404, "not_found")


@pytest.mark.usefixtures("letters")
async def test_dead_letters_of_one_cause_can_be_retried_and_others_purged(
    api: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    causes = (await api.get("/api/dlq/depth")).json()["causes"]
    chosen = {"fingerprint": causes[0]["fingerprint"], "to_queue": "again"}
    retried = (await api.post("/api/dlq/retry", json=chosen)).json()
    assert "again" in retried.pop("warnings")[0]
    assert retried == {"jobs": 3, "more": False, "kept": 0}
    monkeypatch.setattr(dead_letters_api, "WORK_MAX_S", -1.0)
    purged = (await api.post("/api/dlq/purge", json={"all": True})).json()
    assert purged == {"jobs": 0, "more": True}
    monkeypatch.setattr(dead_letters_api, "WORK_MAX_S", 60.0)
    purged = (await api.post("/api/dlq/purge", json={"all": True})).json()
    assert purged == {"jobs": 2, "more": False}
    assert {row["state"] for row in (await api.get("/api/batch-ops")).json()["items"]} == {
        "completed"
    }


@pytest.mark.usefixtures("letters")
@pytest.mark.parametrize("command", ["retry", "purge"])
async def test_request_for_all_dead_letters_must_be_explicit(
    api: httpx.AsyncClient, command: str
) -> None:
    error_of(await api.post(f"/api/dlq/{command}", json={}), 422, "not_confirmed")
    assert len((await api.get("/api/dlq")).json()["items"]) == 5


async def test_dead_letters_can_be_enabled_by_queue(api: httpx.AsyncClient) -> None:
    on = (await api.put("/api/dlq/queues/a%2Fb")).json()
    assert "new" in on.pop("warnings")[0]
    assert on == {"queue": "a/b", "dlq_enabled": True}
    assert (await api.delete("/api/dlq/queues/a%2Fb")).json()["dlq_enabled"] is False


async def test_retry_needs_the_role_operator_and_purge_admin(
    new_api: NewApi, letters: list[int]
) -> None:
    viewer, operator = (
        new_api(tokens=TOKENS, token="viewer"),
        new_api(tokens=TOKENS, token="operator"),
    )
    error_of(await viewer.post(f"/api/dlq/{letters[0]}/retry"), 403, "forbidden")
    error_of(await operator.post("/api/dlq/purge", json={"all": True}), 403, "forbidden")
    for op_kind in ("purge_dlq", "discard"):
        body = {"op_kind": op_kind, "filter": {"kind": "send"}, "spec": {}}
        error_of(await operator.post("/api/batch-ops", json=body), 403, "forbidden")
    assert (await operator.post(f"/api/dlq/{letters[0]}/retry")).status_code == 200
