"""`edit_args`, `rerun` and `erase` over HTTP, in a fleet, and the edit of a single job."""

import json

import httpx
import pytest

import awa
from awa.batch.report import webhook
from awa.batch.run.runner import Runner
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from tests.batch.kinds.states import end, jobs_in_every_state
from tests.batch.kit import Conn, add_jobs, rows, run_to_end, value
from tests.fixtures.api import TOKENS, NewApi, error_of
from tests.fixtures.commands import Awa
from tests.fixtures.two_databases import TwoDatabases

EDIT = {
    "op_kind": "edit_args",
    "filter": {"kind": "work"},
    "spec": {"set": {"password": "hunter3"}},
}


async def test_only_admins_edit_erase_and_undo_an_edit(
    new_api: NewApi, conn: Conn, runner: Runner
) -> None:
    (job,) = await add_jobs(conn, 1, args={"password": "hunter2"})
    admin, operator = (new_api(tokens=TOKENS, token=role) for role in ("admin", "operator"))
    plain = EDIT | {"spec": {"set": {"n": 1}}}
    error_of(await operator.post("/api/batch-ops/preview", json=EDIT), 403, "forbidden")
    assert (await operator.post("/api/batch-ops/preview", json=plain)).status_code == 200
    for body in (plain, EDIT | {"op_kind": "erase", "spec": {}}):
        error_of(await operator.post("/api/batch-ops", json=body), 403, "forbidden")
    single = {"args": plain["spec"]}
    error_of(await operator.patch(f"/api/jobs/{job}", json=single), 403, "forbidden")
    edited = await admin.patch(f"/api/jobs/{job}", json=single)
    assert edited.json()["args"] == {"password": "•••", "n": 1}

    begun = await admin.post("/api/batch-ops", json=EDIT)
    await run_to_end(runner)
    path = f"/api/batch-ops/{begun.json()['id']}"
    page = path.replace("api/batch-ops", "operations")
    shown = [begun, await operator.post(f"{path}/undo/preview")]
    addresses = (path, f"{path}/items", f"{path}/report.csv", page, f"{page}/undo")
    shown += [await operator.get(address) for address in addresses]
    assert [(reply.is_success, "hunter" in reply.text) for reply in shown] == [(True, False)] * 7
    error_of(await operator.post(f"{path}/undo"), 403, "forbidden")
    origin = {"origin": "http://localhost:8080"}
    assert (
        await operator.post(f"{page}/undo", data={"plan": ""}, headers=origin)
    ).status_code == 403
    assert (await admin.post(f"{path}/undo")).status_code == 201


async def test_sql_reruns_and_the_page_of_a_copy_links_to_its_original(
    api: httpx.AsyncClient, conn: Conn, runner: Runner
) -> None:
    (job,) = await add_jobs(conn, 1)
    await end(conn, "default", "completed")
    await value(conn, """SELECT awa.submit_batch_operation('rerun', '{"kind": "work"}', '{}')""")
    await run_to_end(runner)
    page = (await api.get(f"/jobs/{job + 1}")).text
    assert f'<a href="/jobs/{job}">job {job}</a>' in page
    assert "op_kind=edit_args" in page


async def test_webhook_hides_the_values_that_an_edit_sets(
    pool: Pool, conn: Conn, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[bytes] = []
    monkeypatch.setattr(webhook, "_post", lambda _, body: sent.append(body))
    operation = await submit(conn, "edit_args", EDIT["filter"], EDIT["spec"])
    await control.cancel(conn, operation["id"])
    await webhook.send_next(pool, awa.Settings(operation_webhook_url="http://127.0.0.1/unused"))
    assert json.loads(sent[0])["operation"]["spec"] == {"set": {"password": "•••"}}
    assert b"hunter3" not in sent[0]


async def test_a_single_job_is_edited_in_the_states_of_the_kind(
    conn: Conn, database_url: str
) -> None:
    ids = await jobs_in_every_state(conn, {"a": 1})
    async with awa.AsyncClient(database_url) as client:
        for state, job_id in ids.items():
            if state in ("running", "completed", "recorded", "waiting_external"):
                with pytest.raises(awa.Conflict, match=state.replace("recorded", "completed")):
                    await client.edit_job_args(job_id, rename={"a": "b"})
            else:
                assert (await client.edit_job_args(job_id, rename={"a": "b"})).args == {"b": 1}
        with pytest.raises(awa.Conflict, match="path"):
            await client.edit_job_args(ids["failed"], set={"b.c": 1})
        with pytest.raises(awa.NotFound):
            await client.edit_job_args(10**9, remove=["a"])
        first, second = await client.insert_many([{"n": 1}, {"n": 2}], kind="k", unique_opts={})
        with pytest.raises(awa.UniqueConflict) as refused:
            await client.edit_job_args(second.id, set={"n": 1})
        assert refused.value.job_id == first.id
    assert len(await rows(conn, "SELECT FROM awa.events WHERE action = 'job.edited'")) == 6
    assert await value(conn, "SELECT count(*) FROM awa.dlq_entries") == 1


def test_command_edits_a_single_job(awa: Awa) -> None:
    assert awa("enqueue", "--kind", "k", "--args", '{"a": 1, "b": 2}').code == 0
    options = ("--set", "to=Smith, n=1", "--set", "n=3", "--remove", "a", "--rename", "b=c")
    ran = awa("--json", "job", "edit-args", "1", *options)
    assert ran.document["args"] == {"c": 2, "n": 3, "to": "Smith, n=1"}
    for wrong in ((), ("--set", "n"), ("--set", "n=1", "--set", "n=2")):
        assert awa("job", "edit-args", "1", *wrong).code == 2


async def test_a_fleet_edits_reruns_and_erases(two: TwoDatabases) -> None:
    first = [two.enqueue(name, 2) for name in two.urls]
    async with awa.Fleet(two.urls) as fleet:

        async def operate(kind: str, spec: object) -> object:
            where = {"args_contains": {"password": "hunter2"}}
            seen = await fleet.preview_batch_operation(kind, spec, filter=where)
            begun = await fleet.submit_batch_operation(
                kind, spec, filter=where, plan_token=seen["plan_token"]
            )
            return (await fleet.wait_batch_operation(begun["id"], timeout=60))["processed"]

        @fleet.task(dict, kind="send", queue="email")
        async def send(job: awa.Job[dict[str, str]]) -> str:
            return job.args["password"]

        assert (await fleet.edit_job_args(first[1], set={"n": 1})).args["n"] == 1
        await fleet.start([], roles={"maintenance"})
        assert await operate("edit_args", {"set": {"n": 1}}) == 3
        await fleet.shutdown()
        await fleet.start([("email", 4)])
        for job in await fleet.list_jobs(queue="email"):
            await fleet.wait_job(job, timeout=60)
        assert await operate("rerun", {}) == 4
        for job in await fleet.list_jobs(queue="email"):
            await fleet.wait_job(job, timeout=60)
        assert await operate("erase", {}) == 8
        await fleet.shutdown()
    assert two.counts("jobs") == [1, 1]
    assert two.counts("job_results") == [0, 0]
