"""Jobs over HTTP: list, show, enqueue and change them."""

from typing import Any

import httpx
import pytest
from psycopg import AsyncConnection

from awa.core.engine.maintaining import statistics_task
from awa.core.query.filter import JobFilter
from awa.core.query.finding import walk
from awa.core.settings import Settings
from tests.fixtures.api import TOKENS, NewApi, error_of, fields_of
from tests.fixtures.engine import World


@pytest.fixture
async def world(conn: AsyncConnection[Any]) -> World:
    return await World.on(conn)


async def ids(api: httpx.AsyncClient, **params: str | int) -> list[int]:
    response = await api.get("/api/jobs", params=params)
    assert response.status_code == 200, response.text
    return [job["id"] for job in response.json()["items"]]


async def test_jobs_are_filtered_by_parameters_json_or_search_text(
    api: httpx.AsyncClient, world: World
) -> None:
    mail = await world.enqueue(2, "email", kind="mail", tags=["acme"], priority=1)
    sms = await world.enqueue(1, "email", kind="sms")
    (later,) = await world.enqueue(1, "other", run_at=await world.now(later_s=60))
    assert await ids(api) == [later, *sms, *mail[::-1]]
    assert await ids(api, kind="mail", priority=1) == mail[::-1]
    assert await ids(api, state="scheduled") == [later]
    assert await ids(api, kind_prefix="m") == mail[::-1]
    assert await ids(api, filter='{"tags_any": ["acme"], "queues": ["email"]}') == mail[::-1]
    assert await ids(api, q="queue:email -tag:acme") == sms
    assert await ids(api, queue="email", filter='{"kinds": ["sms"]}', q="state:available") == sms
    assert await ids(api, created_at_gte="2999-01-01T00:00:00Z") == []


async def test_every_filter_field_is_available(api: httpx.AsyncClient) -> None:
    values: dict[str, str] = {
        "kind": '"a"',
        "kind_prefix": '"a"',
        "queue": '"a"',
        "tag": '"a"',
        "state": '"failed"',
        "states": '["failed"]',
        "priority": "1",
        "ids": "[1]",
        "error_contains": '"a"',
        "args_contains": "{}",
        "is_workflow": "true",
        "exclude": '[{"kind": "other"}]',
        **dict.fromkeys(("ties", "ties_none"), '["later"]'),
        "large_args": '"include"',
        "near_matches": '"ignore"',
        "args_match": '"$.a > 1"',
        **dict.fromkeys(("args_in", "context_in", "metadata_in"), '{"path": "a", "values": [1]}'),
        "ids_in": f'"1-{24 * "0"}"',
        **dict.fromkeys(("tag_prefix", "text", "error_fingerprint", "dlq_reason"), '"a"'),
        **dict.fromkeys(("anywhere", "release", "awaits"), '"a"'),
        **dict.fromkeys(("concurrency_key", "concurrency_key_prefix"), '"a-"'),
        "concurrency_keys": '["a"]',
    }
    for name in JobFilter.model_fields.keys() - {"operation_id"}:  # which needs an operation
        lists = name.startswith(("tags_", "kinds", "queues"))
        moment = name.endswith(("at_gte", "at_lt", "since_gte", "since_lt"))
        value = '["a"]' if lists else '"2026-01-01T00:00:00Z"' if moment else values.get(name, "1")
        response = await api.get("/api/jobs", params={"filter": f'{{"{name}": {value}}}'})
        assert response.status_code == 200, (name, response.text)


async def test_pages_contain_all_jobs(
    api: httpx.AsyncClient, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(walk, "RANGE_FIRST_ROWS", 3)
    monkeypatch.setattr(walk, "RANGE_MAX_ROWS", 3)
    monkeypatch.setattr(walk, "WALK_BUDGET_S", 0.0)
    wanted = await world.enqueue(10, kind="rare")
    await world.enqueue(10)
    seen: list[int] = []
    params: dict[str, str | int] = {"kind": "rare", "limit": 2}
    for _ in range(20):
        page = (await api.get("/api/jobs", params=params)).json()
        seen += [job["id"] for job in page["items"]]
        if page["next_cursor"] is None:
            break
        params["cursor"] = page["next_cursor"]
    assert seen == wanted[::-1]


async def test_counts_state_whether_they_are_exact(api: httpx.AsyncClient, world: World) -> None:
    await world.enqueue(3, "email")
    counts = (await api.get("/api/jobs/counts", params={"queue": "email"})).json()
    assert counts["available"] == {"jobs": 3, "exact": True, "bound": "exact"}
    await world.finish(await world.claim(1, "email"))
    await statistics_task.run_once(world.conn, await world.now(later_s=60))
    counts = (await api.get("/api/jobs/counts", params={"queue": "email"})).json()
    assert counts["completed"] == {"jobs": 1, "exact": False, "bound": "about"}


async def test_job_has_a_history_and_an_etag(api: httpx.AsyncClient, world: World) -> None:
    (job_id,) = await world.enqueue(1, "email")
    response = await api.get(f"/api/jobs/{job_id}")
    job = response.json()
    assert (job["id"], job["state"], job["queue"]) == (job_id, "available", "email")
    assert [event["what"] for event in job["events"]] == ["enqueued"]
    assert job["actions"].pop("retry")  # why it can't be retried
    assert job["actions"] == dict.fromkeys(("cancel", "set_priority", "move", "reschedule"))
    again = await api.get(
        f"/api/jobs/{job_id}", headers={"If-None-Match": response.headers["etag"]}
    )
    assert (again.status_code, again.content) == (304, b"")


async def test_secrets_are_hidden_except_from_admins(new_api: NewApi, world: World) -> None:
    (job_id,) = await world.enqueue(1, args_json='{"token": "t-1", "to": "ada"}')
    hidden = {"token": "•••", "to": "ada"}
    viewer = new_api(tokens=TOKENS, token="viewer")
    operator = new_api(tokens=TOKENS, token="operator")
    admin = new_api(tokens=TOKENS, token="admin")
    assert (await viewer.get("/api/jobs")).json()["items"][0]["args"] == hidden
    for who in (viewer, operator, admin):
        job = (await who.get(f"/api/jobs/{job_id}")).json()
        assert (job["args"], job["masked"]) == (hidden, True)
    for who in (viewer, operator):
        error_of(await who.get(f"/api/jobs/{job_id}?reveal=true"), 403, "forbidden")
    shown = (await admin.get(f"/api/jobs/{job_id}?reveal=true")).json()
    assert (shown["args"], shown["masked"]) == ({"token": "t-1", "to": "ada"}, False)
    changed = await operator.patch(f"/api/jobs/{job_id}", json={"priority": 1})
    assert changed.json()["args"] == hidden


async def test_names_of_hidden_fields_are_a_setting(new_api: NewApi, world: World) -> None:
    await world.enqueue(1, args_json='{"token": "t", "birthday": "b"}')
    for setting, shown in (
        ("birthday", {"token": "t", "birthday": "•••"}),
        ("+ birthday", {"token": "•••", "birthday": "•••"}),
        ("off", {"token": "t", "birthday": "b"}),
    ):
        api = new_api(settings=Settings(masked_keys=setting))
        assert (await api.get("/api/jobs")).json()["items"][0]["args"] == shown


async def test_jobs_with_any_arguments_can_be_shown(api: httpx.AsyncClient, world: World) -> None:
    deep = "[" * 900 + "]" * 900
    documents = ['{"n": 123456789012345678901234567890}', '{"n": 1e400}', deep, '"text"', "null"]
    for document in documents:
        (job_id,) = await world.enqueue(1, args_json=document)
        assert (await api.get(f"/api/jobs/{job_id}")).status_code == 200, document
    response = await api.get("/api/jobs")
    assert response.status_code == 200
    assert "123456789012345678901234567890" in response.text


async def test_jobs_are_enqueued_in_the_given_order(api: httpx.AsyncClient, world: World) -> None:
    new = {
        "kind": "mail",
        "args": {"to": "ada", "n": 2**70},
        "queue": "email",
        "priority": 1,
        "max_attempts": 3,
        "tags": ["acme"],
        "metadata": {"m": 1},
        "ordering_key": "k",
    }
    response = await api.post("/api/jobs", json=new)
    assert response.status_code == 201
    one = response.json()
    assert {name: one[name] for name in new if name != "ordering_key"} == {
        name: value for name, value in new.items() if name != "ordering_key"
    }
    several = [
        {"kind": "a", "queue": "x"},
        {"kind": "b", "queue": "y"},
        {"kind": "c", "queue": "x", "run_at": "2999-01-01T00:00:00Z"},
        {"kind": "d"},
    ]
    response = await api.post("/api/jobs", json={"jobs": several})
    items = response.json()["items"]
    seen = [(job["kind"], job["queue"], job["state"]) for job in items]
    assert seen == [
        ("a", "x", "available"),
        ("b", "y", "available"),
        ("c", "x", "scheduled"),
        ("d", "default", "available"),
    ]
    assert await world.states([job["id"] for job in items]) == [state for _, _, state in seen]


@pytest.mark.parametrize(
    ("body", "fields"),
    [
        ({}, {"kind"}),
        ({"kind": ""}, {"kind"}),
        ({"kind": "a", "priority": 9, "queue": " "}, {"priority", "queue"}),
        ({"kind": "a", "priority": "1"}, {"priority"}),
        ({"kind": "a", "args": []}, {"args"}),
        ({"kind": "a", "run_at": "2026-01-01T00:00:00"}, {"run_at"}),
        ({"kind": "a", "run_at": 5}, {"run_at"}),
        ({"kind": "a", "tags": "t"}, {"tags"}),
        ({"kind": "a", "quue": "x"}, {"quue"}),
        ({"jobs": []}, {"jobs"}),
        ({"jobs": [{"kind": "a"}] * 1_001}, {"jobs"}),
        ({"kind": "a", "jobs": [{"kind": "a"}]}, {"body"}),
        (
            {"jobs": [{"kind": "a"}, {"kind": "a", "priority": 7}, {}]},
            {"jobs[1].priority", "jobs[2].kind"},
        ),
        ([], {"body"}),
    ],
    ids=lambda value: ", ".join(sorted(value)) if isinstance(value, set) else str(value)[:60],
)
async def test_invalid_job_is_rejected_and_nothing_is_enqueued(
    api: httpx.AsyncClient, world: World, body: Any, fields: set[str]
) -> None:
    assert fields_of(await api.post("/api/jobs", json=body)) == fields
    assert await world.audit() == {}


async def test_jobs_are_cancelled_retried_moved_and_get_other_priorities(
    api: httpx.AsyncClient, world: World
) -> None:
    (job_id,) = await world.enqueue(1, "email")
    url = f"/api/jobs/{job_id}"
    assert (await api.patch(url, json={"priority": 1})).json()["priority"] == 1
    moved = (await api.patch(url, json={"queue": "fast", "priority": 3})).json()
    assert (moved["queue"], moved["priority"]) == ("fast", 3)
    cancelled = await api.post(f"{url}/cancel", json={"reason": "not wanted"})
    assert cancelled.json()["state"] == "cancelled"
    assert cancelled.json()["errors"][-1]["error"].startswith("not wanted")
    refused = error_of(await api.post(f"{url}/cancel"), 409, "conflict")
    assert refused["details"] == {"state": "cancelled"}
    error_of(await api.patch(url, json={"priority": 1}), 409, "conflict")
    assert (await api.post(f"{url}/retry")).json()["state"] == "available"
    error_of(await api.post(f"{url}/retry"), 409, "conflict")
    await world.claim(queue="fast")
    assert (await api.post(f"{url}/cancel")).json()["state"] == "cancelled"


@pytest.mark.parametrize("job_id", ["4711", "abc", "0", "-1", "1.0", "9" * 30, "%20"])
async def test_unknown_job_returns_404(api: httpx.AsyncClient, job_id: str) -> None:
    error_of(await api.get(f"/api/jobs/{job_id}"), 404, "not_found")
    error_of(await api.post(f"/api/jobs/{job_id}/cancel"), 404, "not_found")
    error_of(await api.post(f"/api/jobs/{job_id}/retry"), 404, "not_found")
    error_of(await api.patch(f"/api/jobs/{job_id}", json={"priority": 1}), 404, "not_found")


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("stat=running", "stat"),
        ("state=lost", "state"),
        ("priority=9", "priority"),
        ("priority=x", "priority"),
        ("attempt_gte=-1", "attempt_gte"),
        ("created_at_gte=yesterday", "created_at_gte"),
        ("created_at_gte=2026-01-01T00:00:00", "created_at_gte"),
        ("limit=0", "limit"),
        ("cursor=!", "cursor"),
        ("filter=[]", "filter"),
        ("filter={", "filter"),
        ('filter={"quue":"a"}', "quue"),
        ('queue=a&filter={"queue":"b"}', "queue"),
        ("queue=a&q=queue:b", "queue"),
        ("queue=a&queue=b", "queue"),
        ("q=quue:a", "q"),
        ("kind=%00", "kind"),
    ],
)
async def test_invalid_filter_returns_the_field(
    api: httpx.AsyncClient, query: str, field: str
) -> None:
    for path in ("/api/jobs", "/api/jobs/counts"):
        if path == "/api/jobs" or not query.startswith(("limit", "cursor")):
            response = await api.get(f"{path}?{query}")
            assert any(field in name for name in fields_of(response)), response.text


async def test_viewers_can_read_and_operators_can_change_jobs(
    new_api: NewApi, world: World
) -> None:
    (job_id,) = await world.enqueue(1, "email")
    viewer = new_api(tokens=TOKENS, token="viewer")
    assert (await viewer.get("/api/jobs")).status_code == 200
    changes: list[tuple[str, str, Any]] = [
        ("POST", "/api/jobs", {"kind": "a"}),
        ("POST", f"/api/jobs/{job_id}/cancel", None),
        ("POST", f"/api/jobs/{job_id}/retry", None),
        ("PATCH", f"/api/jobs/{job_id}", {"priority": 1}),
        ("POST", "/api/queues/email/pause", None),
        ("POST", "/api/queues/email/resume", None),
        ("POST", "/api/queues/email/drain", None),
    ]
    for method, url, body in changes:
        error_of(await viewer.request(method, url, json=body), 403, "forbidden")
        error_of(await new_api(read_only=True).request(method, url, json=body), 403, "read_only")
        error_of(await new_api(tokens=TOKENS).request(method, url, json=body), 401, "unauthorized")
    assert await world.state(job_id) == "available"


async def test_concurrency_key_is_stored_and_returned(api: httpx.AsyncClient) -> None:
    new = {"kind": "k", "concurrency_key": "tenant-7", "concurrency_limit": 1}
    created = await api.post("/api/jobs", json={"jobs": [new, new]})
    first, second = (one["id"] for one in created.json()["items"])
    waiting_job = (await api.get(f"/api/jobs/{second}")).json()
    assert waiting_job["state"] == "available"
    assert waiting_job["concurrency"] == {
        "key": "tenant-7",
        "limit": 1,
        "used": 1,
        "admitted": False,
    }
    assert (await api.get(f"/api/jobs/{first}")).json()["concurrency"]["admitted"] is True
    refused = await api.post("/api/jobs", json={**new, "concurrency_limit": 0})
    assert fields_of(refused) == {"concurrency_limit"}
