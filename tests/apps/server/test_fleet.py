"""The HTTP API and the console of a fleet."""

import asyncio
from uuid import uuid4

import psycopg
import pytest
from fastapi import FastAPI

import awa
from awa.toolkit.http import fleet
from awa.toolkit.http.context import ServerContext
from awa.toolkit.http.sessions import COOKIE
from tests.fixtures.api import MOVE, NewApi, error_of
from tests.fixtures.engine import World
from tests.fixtures.pages import Visit
from tests.fixtures.plans import unbounded
from tests.fixtures.two_databases import TwoDatabases
from tests.fixtures.waiting import eventually
from tests.monitoring.findings import fail

CHECK = "/operations/new?q=queue:email&check=1&op_kind=move_queue&move_queue.queue=slow"


async def all_back(app: FastAPI) -> None:
    async def are_back() -> bool:
        return not any([await fleet.problem_of(one) for one in app.state.served.members.values()])

    await eventually(are_back)


async def test_search_lists_each_job_once_and_hides_secrets(
    two: TwoDatabases, fleet_app: FastAPI, new_api: NewApi
) -> None:
    jobs = [(name, two.enqueue(name)) for name in ("eu", "us", "us", "eu", "eu", "eu", "us")]
    api, found, query = new_api(app=fleet_app, token="viewer"), [], {"limit": "2"}
    while query.get("cursor", True):
        page = await api.get("/api/jobs", params=query)
        assert "hunter2" not in page.text
        found += [(job["database"], job["id"]) for job in page.json()["items"]]
        query["cursor"] = page.json()["next_cursor"]
    assert found == [*reversed(jobs), ("us", 1), ("eu", 1)]
    guess = {"args_match": '$.password == "hunter2"'}
    assert (await api.get("/api/jobs/counts", params=guess)).status_code in (403, 422)
    assert (await api.get("/api/stats")).json()["totals"]["available"]["jobs"] == 9
    queues = (await api.get("/api/queues?limit=1")).json()
    assert queues["items"][0]["depth"]["available"]["jobs"] == 7
    queues = (await api.get("/api/queues", params={"cursor": queues["next_cursor"]})).json()
    assert [row["queue"] for row in queues["items"]] == ["old"]


async def test_request_never_guesses_its_database(
    two: TwoDatabases, fleet_app: FastAPI, new_api: NewApi
) -> None:
    api = new_api(app=fleet_app, token="operator")
    error_of(await api.post("/api/jobs", json={"kind": "send"}), 422, "invalid")
    error_of(await api.post("/api/jobs/1/cancel"), 409, "conflict")
    error_of(await api.post("/db/asia/api/jobs/1/cancel"), 404, "not_found")
    assert (await api.post(f"/api/jobs/{two.enqueue('us')}/cancel")).status_code == 200
    assert two.counts("jobs WHERE state = 'cancelled'") == [0, 1]


async def test_callback_url_works_for_any_database(
    two: TwoDatabases, fleet_app: FastAPI, new_api: NewApi
) -> None:
    api, tokens = new_api(app=fleet_app, token="operator"), asyncio.Queue[str]()
    async with awa.AsyncClient(two.urls["us"]) as client:

        @client.task
        async def pay() -> awa.WaitForCallback:
            token = await awa.current_job().register_callback(timeout_seconds=600)
            tokens.put_nowait(str(token.id))
            return awa.WaitForCallback(token)

        await pay.enqueue()
        await client.start([("default", 1)], roles=["worker"])
        assert (await api.post(f"/api/callbacks/{await tokens.get()}/complete")).status_code == 200
    assert (await api.post(f"/api/callbacks/{uuid4()}/complete")).status_code == 404
    with two.down("us"):
        assert (await api.post(f"/api/callbacks/{uuid4()}/complete")).status_code == 503


async def test_links_of_a_finding_stay_in_its_database(
    two: TwoDatabases, fleet_app: FastAPI, visit: Visit
) -> None:
    async with await psycopg.AsyncConnection.connect(two.urls["us"], autocommit=True) as conn:
        await fail(await World.on(conn), "charge")
    user = visit(app=fleet_app)
    await user.log_in("operator")
    links = [link for link in (await user.get("/")).links() if "/new?q=kind%3Acharge" in link]
    assert [link.split("?")[0] for link in links] == ["/db/us/operations/new", "/db/us/rules/new"]


async def test_page_after_a_pause_of_schedules_resumes_them_in_all_databases(
    two: TwoDatabases, fleet_app: FastAPI, visit: Visit
) -> None:
    for name, url in two.urls.items():
        async with awa.AsyncClient(url) as client:
            await client.set_cron_job(name, "@daily", {}, kind="report")
    user = visit(app=fleet_app)
    await user.log_in("operator")
    page = await user.get("/cron/change?kind=report")
    for paused in [1, 1], [0, 0]:
        page = await user.submit(page, "cron/change")
        assert two.counts("cron_jobs WHERE paused_at IS NOT NULL") == paused


async def test_each_tab_acts_on_its_own_database(
    two: TwoDatabases, fleet_app: FastAPI, visit: Visit
) -> None:
    user = visit(app=fleet_app, below="/ops")
    await user.send(await user.get("/db/us/login"), "/login", token="operator-token-0123456789")
    first, _ = await user.get("/db/eu/jobs/1"), await user.get("/db/us/jobs/1")
    await user.send(first, "/cancel", 403, csrf_token="wrong")
    assert (await user.send(first, "/cancel")).location == "/ops/db/eu/jobs/1"
    assert two.counts("jobs WHERE state = 'cancelled'") == [1, 0]
    assert (await user.get(f"/db/eu{CHECK}")).says("awa --database eu bulk ")
    assert not list((await user.get("/jobs")).all("input", name="id")), "id 1 is ambiguous"
    assert (await user.get("/jobs")).says("switch to that database")
    assert "/ops/db/us/cron" in (await user.get("/cron")).links()
    paused = await user.send(await user.get("/queues"), "/db/us/queue/pause")
    assert (paused.location, two.counts("queue_meta WHERE paused")) == ("/ops/queues", [0, 1])
    await user.send(await user.get("/queues"), "/queue/pause")
    assert two.counts("queue_meta WHERE paused") == [1, 1]


@pytest.mark.parametrize(("down", "up"), [("eu", "us"), ("us", "eu")])
async def test_console_works_while_a_database_is_down(
    two: TwoDatabases, fleet_app: FastAPI, visit: Visit, down: str, up: str
) -> None:
    earlier, later = visit(app=fleet_app), visit(app=fleet_app)
    await earlier.log_in("viewer")
    cookie = earlier.client.cookies[COOKIE]
    with two.down(down):
        await later.log_in("viewer")
        for path in ("/", "/jobs", "/queues", "/operations", CHECK):
            page = await later.get(path)
            assert page.says(f"{down} is missing") or page.says(f"Total without {down}")
            assert not page.says("awa_test_"), "the driver's message is only logged"
        await later.get(f"/db/{down}/queues", 503)
        await later.get("/readyz")
        metrics = (await later.client.get("/metrics")).text
        assert f'awa_database_up{{database="{down}"}} 0' in metrics
        assert f'awa_queue_available_jobs{{database="{up}",queue="old"}} 1' in metrics
        await earlier.send(await earlier.get(f"/db/{up}/"), "/logout")
    await all_back(fleet_app)
    await later.get(f"/db/{down}/queues")
    earlier.client.cookies.set(COOKIE, cookie)
    await earlier.get(f"/db/{down}/queues", 303)


async def test_silent_database_is_not_waited_for_again(
    fleet_app: FastAPI, monkeypatch: pytest.MonkeyPatch
) -> None:
    member: ServerContext = fleet_app.state.served.members["eu"]
    member.problem, responds = fleet.UNAVAILABLE, asyncio.Event()
    monkeypatch.setattr(fleet, "_check", lambda _: responds.wait())
    assert await fleet.problem_of(member) == fleet.UNAVAILABLE
    responds.set()


@unbounded
async def test_console_submits_missing_part_later(
    two: TwoDatabases, fleet_app: FastAPI, visit: Visit
) -> None:
    two.enqueue("eu", 3)
    user = visit(app=fleet_app)
    await user.log_in("operator")
    form = await user.get(CHECK)
    two.enqueue("us", 2)
    form = await user.send(form, "/operations/new", 409)
    with two.down("us"):
        form = await user.send(form, "/operations/new", 409)
        path = (await user.send(form, "/operations/new")).location
        assert (await user.send(form, "/operations/new")).location == path
        assert (await user.get(path)).says("Not submitted to us")
    await all_back(fleet_app)
    assert two.counts("batch_operations") == [1, 0]
    missing = await user.get(f"{path}/missing")
    assert missing.says("Change 2 jobs in us")
    await user.send(missing, "/missing")
    await user.send(await user.get(path), "/pause")
    assert two.counts("batch_operations WHERE state = 'paused' AND submitted_by = 'deploy'") == [
        1,
        1,
    ]


async def test_missing_parts_keep_roles_and_masking(
    two: TwoDatabases, fleet_app: FastAPI, new_api: NewApi
) -> None:
    admin, operator = (new_api(app=fleet_app, token=role) for role in ("admin", "operator"))
    discard = {"op_kind": "discard", "filter": {"args_match": '$.password == "hunter2"'}}
    with two.down("us"):
        made = (await admin.post("/api/batch-ops", json=discard)).json()
        assert list((await admin.post("/api/batch-ops/hold")).json()["unreachable"]) == ["us"]
    await all_back(fleet_app)
    path = f"/api/batch-ops/{made['id']}/missing"
    assert "hunter2" not in (await operator.post(f"{path}/preview")).text
    assert error_of(await operator.post(path), 403, "forbidden")["details"] == {"reason": "role"}
    assert (await admin.post(path)).json()["missing"] == []


async def test_api_submits_one_plan_and_streams_its_totals(
    two: TwoDatabases, fleet_app: FastAPI, new_api: NewApi
) -> None:
    api = new_api(app=fleet_app, token="operator")
    two.enqueue("us", 2)
    seen = (await api.post("/api/batch-ops/preview", json=MOVE)).json()
    assert [part["total_matched"] for part in seen["databases"].values()] == [0, 2]
    made = await api.post("/api/batch-ops", json=MOVE | {"plan_token": seen["plan_token"]})
    path = f"/api/batch-ops/{made.json()['id']}"
    assert (await api.patch(path, json={"state": "cancelling"})).json()["state"] == "cancelled"
    whole, part = await asyncio.gather(api.get(f"{path}/events"), api.get(f"/db/eu{path}/events"))
    assert ('"databases"' in whole.text, '"databases"' in part.text) == (True, False)


async def test_console_undoes_a_finished_operation_while_a_database_is_down(
    two: TwoDatabases, fleet_app: FastAPI, visit: Visit
) -> None:
    two.enqueue("eu", 3)
    two.enqueue("us", 2)
    async with awa.Fleet(two.urls) as client:
        made = await client.move_queue("slow", filter={"queue": "email"})
        await client.start(roles=["maintenance"])
        await client.wait_batch_operation(made["id"])
    user, path = visit(app=fleet_app), f"/operations/{made['id']}"
    await user.log_in("operator")
    with two.down("eu"):
        assert (await user.get("/operations")).says("unknown in eu")
        page = await user.get(path)
        assert f"{path}/undo" in page.links()
        assert not page.says("Pause this operation")
        await user.send(await user.get(f"{path}/undo"), "/undo")
    await all_back(fleet_app)
    assert (await user.get(path)).says("This leaves out eu.")
    assert two.counts("batch_operations WHERE undo_of IS NOT NULL") == [0, 1]


async def test_console_offers_each_job_with_an_ambiguous_id_and_keeps_a_search(
    fleet_app: FastAPI, visit: Visit
) -> None:
    user = visit(app=fleet_app)
    await user.log_in("operator")
    page = await user.get("/jobs/1", 409)
    assert page.says("/db/NAME")
    assert {"/db/eu/jobs/1", "/db/us/jobs/1"} <= set(page.links())
    paused = await user.send(await user.get("/queues?search=ol"), "/queue/pause")
    assert paused.location == "/queues?search=ol"


async def test_counts_name_an_unreachable_database(
    two: TwoDatabases, fleet_app: FastAPI, new_api: NewApi
) -> None:
    api = new_api(app=fleet_app, token="viewer")
    assert "unreachable" not in (await api.get("/api/jobs/counts")).json()
    with two.down("us"):
        assert list((await api.get("/api/jobs/counts")).json()["unreachable"]) == ["us"]
