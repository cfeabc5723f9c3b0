"""An admin's operation with a hidden search neither blocks nor informs other people's previews."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.submit.submit import submit
from tests.batch.kit import add_jobs
from tests.fixtures.pages import TOKENS

SECRET = "hunter2"
HIDDEN = pytest.mark.parametrize(
    "search",
    [
        {"anywhere": SECRET},
        {"args_contains": {"password": SECRET}},
        {"queue": "mail", "exclude": [{"args_contains": {"password": SECRET}}]},
    ],
    ids=["anywhere", "argument", "exclusion"],
)


@pytest.fixture
async def as_role(new_api):
    def client(role):
        api = new_api(tokens=TOKENS)
        api.headers["Authorization"] = f"Bearer {role}-token-0123456789"
        return api

    return client


async def warnings(api, job_filter, op_kind="cancel"):
    request = {"op_kind": op_kind, "filter": job_filter, "spec": {}}
    response = await api.post("/api/batch-ops/preview", json=request)
    assert response.status_code == 200, response.text
    assert SECRET not in response.text
    return response.json()["warnings"]


@HIDDEN
@pytest.mark.parametrize("role", ["viewer", "operator"])
async def test_scheduled_erasure_causes_no_refusal_and_no_warning(conn, as_role, search, role):
    await add_jobs(conn, 2, queue="mail")
    api = as_role(role)
    before = await warnings(api, {"queue": "mail"})
    await submit(conn, "erase", search, {}, not_before=datetime.now(UTC) + timedelta(hours=8))
    assert await warnings(api, {"queue": "mail"}) == before


@HIDDEN
@pytest.mark.parametrize(
    ("op_kind", "spec"), [("move_queue", {"queue": "slow"}), ("set_kind", {"kind": "new"})]
)
async def test_warning_does_not_confirm_a_guess(conn, as_role, search, op_kind, spec):
    (right,) = await add_jobs(conn, 1, queue="mail", args={"password": SECRET})
    (wrong,) = await add_jobs(conn, 1, queue="mail", args={"password": "guess"})
    other = await submit(conn, op_kind, search, spec)
    api = as_role("operator")
    of_right = await warnings(api, {"queue": "mail", "kind": "work", "ids": [right]})
    assert of_right == await warnings(api, {"queue": "mail", "kind": "work", "ids": [wrong]})
    assert any(other["id"].hex[:8] in warning for warning in of_right)


async def test_edit_of_a_hidden_value_causes_no_refusal(conn, as_role):
    await add_jobs(conn, 1, queue="mail", args={"n": 1})
    edit = await submit(conn, "edit_args", {"queue": "mail"}, {"set": {"password": SECRET}})
    assert await warnings(as_role("operator"), {"queue": "mail"}) == []
    texts = await warnings(as_role("operator"), {"args_contains": {"n": 1}})
    assert any(edit["id"].hex[:8] in text for text in texts)


@HIDDEN
async def test_pause_hold_and_cancellation_name_it_without_its_search(conn, as_role, search):
    await add_jobs(conn, 1, queue="mail")
    move = await submit(conn, "move_queue", search, {"queue": "slow"})
    api = as_role("operator")
    request = {"filter": {"queue": "mail"}, "spec": {}}
    for status, response in [
        (200, await api.post("/api/queues/mail/pause")),
        (201, await api.post("/api/rules", json=request | {"action": "hold"})),
        (409, await api.post("/api/batch-ops", json=request | {"op_kind": "cancel"})),
    ]:
        assert response.status_code == status, response.text
        assert move["id"].hex[:8] in response.text
        assert SECRET not in response.text
