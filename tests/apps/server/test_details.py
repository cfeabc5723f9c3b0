"""HEAD, If-Match, ambiguous bodies, and the page that describes the API."""

import httpx

from awa.core.engine.change import lock_waiting
from tests.fixtures.api import error_of, fields_of
from tests.fixtures.engine import World
from tests.fixtures.pages import Visitor


async def test_head_returns_the_headers_of_get(api: httpx.AsyncClient) -> None:
    for path in ("/api/jobs", "/api/jobs/1", "/cron"):
        head, get = await api.head(path), await api.get(path)
        assert (head.status_code, head.headers) == (get.status_code, get.headers)
    stream = await api.head("/api/stats/events")
    assert stream.headers["content-type"].startswith("text/event-stream")


async def test_duplicate_keys_are_refused(api: httpx.AsyncClient) -> None:
    twice = '{"queue": "a", "qu\\u0065ue": "b"}'
    for response in (
        await api.get("/api/jobs", params={"filter": twice}),
        await api.get("/api/jobs", params={"q": f"args:{twice}"}),
        await api.post("/api/batch-ops", content=f'{{"op_kind": "cancel", "filter": {twice}}}'),
    ):
        assert "duplicate key 'queue'" in error_of(response, 422, "invalid")["message"]


async def test_unsupported_bodies_and_conditions_are_not_ignored(api: httpx.AsyncClient) -> None:
    path = "/api/queues/email/resume"
    await api.post("/api/queues/email/pause")
    assert fields_of(await api.post(path, json={"at": "noon"})) == {"at"}
    assert fields_of(await api.post("/api/jobs/1/retry", json={"at": "noon"})) == {"body"}
    error_of(await api.post(path, headers={"If-Match": '"1"'}), 412, "precondition_failed")
    assert (await api.post(path, json={})).status_code == 200


async def test_only_one_edit_of_a_version_succeeds(api: httpx.AsyncClient, world: World) -> None:
    (job,) = await world.enqueue()
    path = f"/api/jobs/{job}"
    seen = {"If-Match": (await api.get(path)).headers["etag"]}
    async with world.conn.transaction():  # another edit that hasn't committed yet
        await lock_waiting(world.conn, [job])
        error_of(
            await api.patch(path, json={"priority": 3}, headers=seen), 412, "precondition_failed"
        )
    first = await api.patch(path, json={"priority": 1}, headers=seen)
    for late in (
        await api.patch(path, json={"priority": 4}, headers=seen),
        await api.post(f"{path}/cancel", headers=seen),
        await api.post(f"{path}/retry", headers=seen),
    ):
        error_of(late, 412, "precondition_failed")
    second = await api.post(f"{path}/cancel", headers={"If-Match": first.headers["etag"]})
    assert (second.json()["state"], second.json()["priority"]) == ("cancelled", 1)
    assert (await api.post(f"{path}/retry", headers={"If-Match": "*"})).status_code == 200


async def test_reference_page_lists_every_endpoint(console: Visitor) -> None:
    page = await console.get("/api/docs")
    for path, methods in (await console.client.get("/api/openapi.json")).json()["paths"].items():
        assert all(f"{method.upper()} {path}<" in page.html for method in methods)
    assert page.says("max_rows_per_second")
