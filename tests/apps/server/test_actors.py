"""Operations, events, queues and jobs record who changed them."""

import logging
from typing import Any

import pytest
from psycopg import AsyncConnection

import awa
from tests.fixtures.api import MOVE, TOKENS, NewApi
from tests.fixtures.engine import World


async def only(conn: AsyncConnection[Any], query: str) -> Any:
    found = await (await conn.execute(query)).fetchone()
    assert found is not None
    return found[0]


async def test_operations_and_their_events_record_the_token_name(
    new_api: NewApi, conn: AsyncConnection[Any]
) -> None:
    operator, admin = (
        new_api(tokens=TOKENS, token="operator"),
        new_api(tokens=TOKENS, token="admin"),
    )
    found = (await operator.post("/api/batch-ops", json=MOVE)).json()
    assert found["submitted_by"] == "deploy"
    await admin.patch(f"/api/batch-ops/{found['id']}", json={"state": "cancelling"})
    events = await conn.execute(
        "SELECT actor, to_state FROM awa.batch_operation_events ORDER BY id"
    )
    assert await events.fetchall() == [("deploy", "pending"), ("root", "cancelled")]
    page = await operator.get(f"/operations/{found['id']}")
    assert f"root (database user {conn.info.user})" in page.text


async def test_operator_can_only_stop_an_operation_that_deletes_jobs(new_api: NewApi) -> None:
    operator, admin = (new_api(tokens=TOKENS, token=role) for role in ("operator", "admin"))
    found = (await admin.post("/api/batch-ops", json={"op_kind": "discard", "all": True})).json()
    path, page = f"/api/batch-ops/{found['id']}", f"/operations/{found['id']}"
    assert (await operator.patch(path, json={"state": "paused"})).is_success
    refused = [
        await operator.patch(path, json={"state": "running"}),
        await operator.patch(path, json={"max_rows_per_second": None}),
        await operator.post(f"{page}/resume", data={"reason": ""}),
        await operator.post(f"{page}/pace", data={"priority": "1"}),
    ]
    assert [one.status_code for one in refused] == [403] * 4
    assert f"{page}/resume" not in (await operator.get(page)).text
    assert f"{page}/resume" in (await admin.get(page)).text
    assert (await admin.patch(path, json={"state": "running"})).is_success
    assert (await operator.patch(path, json={"state": "cancelling"})).is_success


async def test_changes_of_queues_and_jobs_record_the_token_name(
    new_api: NewApi, conn: AsyncConnection[Any]
) -> None:
    operator = new_api(tokens=TOKENS, token="operator")
    jobs = [await only(conn, "SELECT awa.enqueue('work', queue => 'email')") for _ in range(3)]
    assert (await operator.post("/api/queues/email/pause")).json()["paused_by"] == "deploy"
    cancelled = await operator.post(f"/api/jobs/{jobs[0]}/cancel")
    assert "deploy" in cancelled.json()["errors"][-1]["error"]
    body = {"reason": "the customer has left"}
    cancelled = await operator.post(f"/api/jobs/{jobs[1]}/cancel", json=body)
    error = cancelled.json()["errors"][-1]["error"]
    assert (error.startswith(body["reason"]), "deploy" in error) == (True, True)
    await operator.post("/api/queues/email/drain")
    drained = (await operator.get(f"/api/jobs/{jobs[2]}")).json()
    error = drained["errors"][-1]["error"]
    assert ("drained" in error, "deploy" in error) == (True, True)


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "/api/batch-ops", MOVE),
        ("POST", "/api/queues/email/resume", None),
        ("DELETE", "/api/batch-ops?before=2026-01-01T00:00:00Z", None),
    ],
)
async def test_log_contains_the_token_name(
    new_api: NewApi, caplog: pytest.LogCaptureFixture, method: str, path: str, body: Any
) -> None:
    caplog.set_level(logging.INFO, "awa.api")
    await new_api(tokens=TOKENS, token="admin").request(method, path, json=body)
    line = caplog.records[-1].getMessage()
    assert line.startswith(f"{method} {path.partition('?')[0]} ")
    assert " root " in line


async def test_history_of_a_job_names_who_changed_it(
    new_api: NewApi, world: World, client: awa.AsyncClient
) -> None:
    api = new_api(tokens=TOKENS, token="operator")
    (job,) = await world.enqueue()
    path = f"/api/jobs/{job}"
    await api.patch(path, json={"priority": 1})
    await api.patch(path, json={"queue": "Slow"})
    await world.claim(queue="Slow")
    await api.post(f"{path}/cancel")
    assert (await api.post(f"{path}/cancel")).status_code == 409
    await api.post(f"{path}/retry")
    await client.cancel(job)
    events = (await api.get(path)).json()["events"]
    deploy = f"deploy (database user {world.conn.info.user})"
    assert [event["text"] for event in events if event["what"] == "changed"] == [
        f"Given priority 1 by {deploy}",
        f"Moved to Slow by {deploy}",
        f"Cancelled by {deploy}",
        f"Retried by {deploy}",
        f"Cancelled by {world.conn.info.user}",
    ]
