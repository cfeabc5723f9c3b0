"""Secret, very large and very deep arguments."""

import json
import threading
from typing import Any

import httpx
import psycopg
import pytest

from awa import AsyncClient
from awa.batch.api.models import PreviewRequest
from awa.batch.request.records.read import get
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.engine.change import get_job
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import DEFAULT_MASK, Mask
from awa.core.query.searching import search_text
from awa.dead_letters import service as dead_letters
from tests.batch.kit import new_runner, run_to_end
from tests.fixtures.api import MOVE, TOKENS, NewApi, fields_of
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World

GUESSES = [
    {"args_contains": {"user": {"password": "hunter2"}}},
    {"args_match": '$.user."pass\\u0077ord" starts with "hunter2"'},
]


def test_short_codes_and_joined_names_are_hidden_by_default() -> None:
    assert all(
        map(
            DEFAULT_MASK.hides,
            ("PIN", "otp_code", "sentryDsn", "accesstoken", "AUTHTOKEN", "apitoken"),
        )
    )
    assert all(map(DEFAULT_MASK.hides, ("PGPASSWORD", "sessiontoken")))
    assert not any(map(DEFAULT_MASK.hides, ("shipping", "footprint", "a_" * 20_000)))


@pytest.mark.parametrize("guess", GUESSES)
async def test_only_admins_can_filter_by_hidden_values(
    new_api: NewApi, world: World, guess: dict[str, Any]
) -> None:
    await world.enqueue(args_json='{"user": {"password": "hunter2"}}')
    search = {"q": search_text.write(JobFilter.parse(guess))}
    for role in ("viewer", "operator", "admin"):
        api = new_api(tokens=TOKENS, token=role)
        responses = [
            await api.get("/api/jobs", params={"filter": json.dumps(guess)}),
            await api.get("/api/jobs/counts", params=search),
            await api.get("/jobs", params=search),
            await api.get("/operations/new", params=search),
            await api.post("/api/batch-ops/preview", json=MOVE | {"filter": guess}),
            await api.post("/api/batch-ops", json=MOVE | {"filter": guess}),
        ]
        assert [one.status_code for one in responses] == (
            [200] * 5 + [201] if role == "admin" else [403] * 6
        )
        harmless = {"args_contains": {"user": {}}, "args_match": '$.name == "password"'}
        assert (await api.get("/api/jobs", params={"filter": json.dumps(harmless)})).is_success


@pytest.mark.parametrize("guess", GUESSES)
async def test_operations_hide_the_secrets_of_their_filter(
    new_api: NewApi, world: World, guess: dict[str, Any]
) -> None:
    (job,) = await world.enqueue(queue="email")
    admin, operator = (new_api(tokens=TOKENS, token=role) for role in ("admin", "operator"))
    body = MOVE | {"filter": {"queue": "email", **guess}}
    operation = (await admin.post("/api/batch-ops", json=body)).json()["id"]
    own = f"/api/batch-ops/{operation}"
    paths = (own, "/api/batch-ops", "/api/stats", "/api/queues/email", f"/api/jobs/{job}")
    pages = ("/", "/operations", f"/operations/{operation}", "/queues/email")
    responses = [await operator.get(path) for path in (*paths, *pages)]
    responses.append(await operator.patch(own, json={"state": "cancelling"}))
    responses.append(await operator.get(f"{own}/events"))
    assert [one.url for one in responses if "hunter2" in one.text or not one.is_success] == []
    assert "•••" in responses[0].text
    assert (await get(world.conn, operation))["filter"] == body["filter"]


@pytest.mark.parametrize("depth", [70, 500, 1_000, 2_000])
async def test_very_deep_filter_is_invalid(api: httpx.AsyncClient, depth: int) -> None:
    deep = '{"args_contains": ' + "[" * depth + "]" * depth + "}"
    body = '{"op_kind": "cancel", "spec": {}, "filter": ' + deep + "}"
    assert fields_of(await api.get("/api/jobs", params={"filter": deep}))
    assert (
        await api.get("/jobs", params={"q": "args:" + "[" * depth + "]" * depth})
    ).status_code == 422
    for path in ("/api/batch-ops", "/api/batch-ops/preview"):
        assert fields_of(await api.post(path, content=body))


async def test_huge_numbers_and_countless_fields_are_invalid(api: httpx.AsyncClient) -> None:
    assert fields_of(await api.get("/api/jobs", params={"q": f"args:[{10**30 + 1}]"}))
    many = dict.fromkeys(map(str, range(1_000)), 1)
    response = await api.post("/api/batch-ops/preview", json=MOVE | {"filter": many, "spec": many})
    assert fields_of(response) == {"filter", "spec"}


async def test_large_arguments_are_left_out(api: httpx.AsyncClient, world: World) -> None:
    args = {"text": "x" * 2_000_000}
    await dead_letters.enable(world.conn, "email", True)
    await world.enqueue(queue="email", args_json=json.dumps(args), max_attempts=1)
    await world.finish(await world.claim(queue="email"), "failed")
    (job,) = await world.enqueue(kind="large", args_json=json.dumps(args))
    await world.enqueue(1_100)  # so that the search by kind has to go beyond the newest jobs
    lists = ("jobs?kind=large", "jobs?kind=large&state=available", "jobs?state=failed", "dlq")
    shown = [(await api.get(f"/api/{path}")).json()["items"][0] for path in lists]
    shown.append((await api.get(f"/api/jobs/{job}")).json())
    shown.append((await api.patch(f"/api/jobs/{job}", json={"priority": 1})).json())
    assert [list(one["args"]) for one in shown] == [["_awa_omitted", "stored_bytes"]] * 6
    assert f"awa job show {job}" in (await api.get(f"/jobs/{job}")).text
    assert (await get_job(world.conn, job)).args == args


def test_job_commands_leave_out_large_arguments(awa: Awa) -> None:
    assert awa("enqueue", "--kind", "k", "--args", json.dumps({"text": "x" * 300_000})).code == 0
    (job,) = awa("--json", "job", "list").document["items"]
    assert "_awa_omitted" in job["args"]
    show = ("--json", "job", "show", str(job["id"]))
    assert "_awa_omitted" in awa(*show).document["args"]
    assert len(awa(*show, "--large-args").document["args"]["text"]) == 300_000


def test_commands_print_no_terminal_escapes_of_others(awa: Awa) -> None:
    assert awa("queue", "pause", "q", "--reason", "a\x1b[2Jb\x9b").code == 0
    assert "a\ufffd[2Jb\ufffd" in awa("queue", "stats", "q").out


async def test_python_reads_huge_arguments_only_on_request(
    client: AsyncClient, world: World
) -> None:
    args = {"text": "x" * 17_000_000}
    await dead_letters.enable(world.conn, "default", True)
    job = await client.insert(args, kind="a")
    await world.finish(await world.claim(), "failed")
    assert "_awa_omitted" in list((await client.get_job(job.id)).args)
    assert "_awa_omitted" in list((await client.list_jobs())[0].args)
    assert "_awa_omitted" in list((await client.list_dlq())[0]["args"])
    assert (await client.get_job(job.id, large_args=True)).args == args


async def test_rows_of_a_long_page_share_one_size_limit(
    api: httpx.AsyncClient, world: World
) -> None:
    await world.enqueue(args_json=json.dumps({"text": "x" * 60_000}))
    assert "_awa_omitted" not in (await api.get("/api/jobs")).text
    assert "_awa_omitted" in (await api.get("/api/jobs?limit=1000")).text


@pytest.mark.parametrize("given", [{"args_contains": {"n": 1}}, {"args_match": "$.n == 1"}])
async def test_filters_parse_large_arguments_only_on_request(
    api: httpx.AsyncClient, world: World, given: dict[str, Any]
) -> None:
    for size in (900_000, 2_000_000):
        await world.enqueue(args_json=json.dumps({"n": 1, "text": "x" * size}))
    include = {"large_args": "include"}
    for wanted, jobs, warnings in ((given, 1, 1), (given | include, 2, 0)):
        listed = await api.get("/api/jobs", params={"q": search_text.write(wanted)})
        seen = (await api.post("/api/batch-ops/preview", json=MOVE | {"filter": wanted})).json()
        assert len(listed.json()["items"]) == seen["total_matched"] == jobs
        assert sum("above 1 MiB" in warning for warning in seen["warnings"]) == warnings
        assert seen["unchecked"] == warnings
    assert fields_of(await api.post("/api/batch-ops", json=MOVE | {"filter": include}))
    with pytest.raises(psycopg.DataError, match="empty"):
        await world.conn.execute(
            "SELECT awa.submit_batch_operation('cancel', %s, '{}')", [json.dumps(include)]
        )


async def test_metadata_that_is_large_only_as_text_is_left_out(
    api: httpx.AsyncClient, world: World
) -> None:
    await world.conn.execute("SELECT awa.enqueue('a', metadata => %s)", ['{"a": 1e130000}'])
    assert len((await api.get("/api/jobs")).raise_for_status().text) < 10_000


async def test_metadata_that_is_huge_only_as_text_is_refused(world: World) -> None:
    metadata = '{"a": [' + "1e130000," * 20 + "1]}"
    with pytest.raises(psycopg.DataError, match="2 MiB"):
        await world.conn.execute("SELECT awa.enqueue('a', metadata => %s)", [metadata])


@pytest.mark.parametrize("guess", GUESSES)
async def test_statement_of_a_chunk_contains_no_secret(
    world: World, pool: Pool, guess: dict[str, Any]
) -> None:
    await world.enqueue(args_json='{"user": {"password": "hunter2"}}')
    # PostgreSQL logs this text if the statement fails.
    await world.conn.execute(
        "ALTER TABLE awa.batch_operation_totals ADD sent text DEFAULT current_query()"
    )
    await submit(world.conn, "set_priority", guess, {"priority": 1})
    await run_to_end(await new_runner(world.conn, pool))
    found = "SELECT outcome, sent ~ 'hunter2' FROM awa.batch_operation_totals"
    assert await world.fetch(found) == ("processed", False)


@pytest.mark.parametrize(
    ("owner", "name"),
    [(PreviewRequest, "model_validate"), (JobFilter, "model_validate"), (Mask, "row")],
)
async def test_large_documents_are_processed_off_the_event_loop(
    api: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch, owner: type, name: str
) -> None:
    original, on_loop = getattr(owner, name), set()

    def spy(*args: Any) -> Any:
        if len(repr(args)) > 50_000:
            on_loop.add(threading.current_thread() is threading.main_thread())
        return original(*args)

    monkeypatch.setattr(owner, name, spy)
    body = MOVE | {"filter": {"ids": list(range(10**17, 10**17 + 4_000))}}
    assert (await api.post("/api/batch-ops/preview", json=body)).is_success
    assert (await api.post("/api/jobs", json={"kind": "a", "args": {"a": "x" * 60_000}})).is_success
    assert (await api.get("/api/jobs")).is_success
    assert on_loop == {False}


async def test_body_with_countless_values_is_too_large(api: httpx.AsyncClient) -> None:
    response = await api.post("/api/jobs", json={"kind": "a", "args": {"a": [0] * 200_000}})
    assert response.status_code == 413


async def test_long_field_name_is_not_copied_for_each_value(api: httpx.AsyncClient) -> None:
    response = await api.post("/api/jobs", json={"args": {"a" * 9_000: [0, "\0"]}})
    assert [len(name) for name in fields_of(response)] == [200]
