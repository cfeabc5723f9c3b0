"""A job's hidden values stay hidden where they are grouped, counted, suggested or previewed."""

import json

import pytest

import awa
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import DEFAULT_MASK, masking
from awa.queues import composition
from awa.queues import read as queue_reading
from tests.batch.kit import claim_jobs, new_runner, operate
from tests.concurrency.markers.readers import caller
from tests.jobs.causes.scene import attempt, invoice, is_of, new_job

KEY, COOKIE, URL = "hunter2-key", "hunter2-cookie", "amqp://shop:hunter2-url@mq"
TAGS = [f"account:{KEY}", f"visit:{COOKIE}", URL, "tenant:acme"]
WHERE = {"kind": "deliver"}


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


@pytest.fixture
async def jobs(client):
    args = {"api_key": KEY, "other": KEY, "long": "x" * 1_992 + KEY, "visit": COOKIE}
    return await client.insert_many([args] * 2, **WHERE, tags=TAGS, metadata={"cookie": COOKIE})


@pytest.fixture
async def read(database_url):
    """Return the text of a response to a viewer, which must have no secret."""
    async with caller(database_url, "viewer") as (http, _):

        async def text_of(path, body=None, **params):
            method = "GET" if body is None else "POST"
            response = await http.request(method, path, json=body, params=params)
            assert response.status_code == 200, response.text
            assert "hunter2" not in response.text, (path, body, params)
            return response.text

        yield text_of


async def test_only_tags_without_secrets_are_suggested(jobs, read):
    assert json.loads(await read("/jobs/suggestions", field="tag")) == [["tenant:acme", ""]]
    misspelt = WHERE | {"tags_none": ["account:hunter-key", "account:huntre2-key", "tenant:acne"]}
    change = {"op_kind": "cancel", "spec": {}, "filter": misspelt}
    assert "Did you mean 'tenant:acme'?" in await read("/api/batch-ops/preview", change)


async def test_argument_whose_name_has_a_password_is_not_suggested(client, read):
    await client.insert({URL: 1, "order": 2}, **WHERE)
    assert json.loads(await read("/jobs/suggestions", field="arg")) == [["order=", ""]]


async def test_copy_of_a_secret_is_no_near_match(jobs, read):
    assert "(jobs have" not in await read("/jobs", q="arg:other=HUNTER2KEY")


async def test_counts_hide_copies_except_in_python(jobs, read, client):
    for by in ("tags", "tag:account", "tag:amqp", "tag:amqp://shop", "arg:visit", "arg:long"):
        assert "•••" in await read("/api/jobs/groups", by=by)
    assert "tenant:acme" in await read("/api/jobs/groups", by="tags")
    assert (await client.count_jobs(by="tag:account"))[0]["value"] == KEY


async def test_count_hides_the_values_of_jobs_that_are_too_large_to_check(jobs, read, monkeypatch):
    monkeypatch.setattr(copies, "BATCH_MAX_BYTES", 100)
    assert "tenant:acme" not in await read("/api/jobs/groups", by="tags")


async def test_common_tags_of_a_queue_hide_copies(jobs, read, client, conn, monkeypatch):
    monkeypatch.setattr(composition, "FLOOD_MIN_JOBS", 1)
    assert "account:•••" in await read("/queues/default")
    await client.insert({}, **WHERE, tags=["account:ada"])
    with masking(DEFAULT_MASK, searchable=False):
        (flood,) = await composition.floods(
            conn, "default", await queue_reading.detail(conn, "default")
        )
    assert flood["subject"] == "tag account:•••"


async def test_tags_hide_the_secrets_of_omitted_arguments(client, read):
    job = await client.insert({"pin": KEY, "file": "x" * 3_000_000}, **WHERE, tags=TAGS[:1])
    for path in ("/api/jobs", f"/api/jobs/{job.id}"):
        assert "account:•••" in await read(path)


@pytest.mark.parametrize(
    ("op_kind", "spec"),
    [
        ("add_tags", {"tags": ["seen"]}),
        ("dedupe", {"per": "kind"}),
        ("edit_args", {"remove": ["other"]}),
    ],
)
async def test_previews_and_items_hide_copies(jobs, read, conn, pool, *, op_kind, spec):
    change = {"op_kind": op_kind, "spec": spec, "filter": WHERE}
    assert "•••" in await read("/api/batch-ops/preview", change)
    done = await operate(conn, await new_runner(conn, pool), op_kind, spec, WHERE)
    await read(f"/api/batch-ops/{done['id']}/items")
    await read(f"/operations/{done['id']}")
    assert "•••" in await read(f"/api/batch-ops/{done['id']}/undo/preview", {})


@pytest.mark.parametrize(
    ("op_kind", "spec"),
    [("add_tags", {"tags": ["123456"]}), ("edit_args", {"set": {"123456": "123456"}})],
)
async def test_preview_does_not_confirm_a_guess(client, read, op_kind, spec):
    await client.insert_many([{"pin": "123456"}, {"pin": "654321"}], **WHERE)
    change = {"op_kind": op_kind, "spec": spec, "filter": WHERE}
    right, wrong = json.loads(await read("/api/batch-ops/preview", change))["sample"]
    assert right | {"id": 0} == wrong | {"id": 0}


async def test_suggestions_repeat_no_secret_of_a_stored_operation(jobs, read, conn, pool):
    await claim_jobs(conn, "default", 1)
    where = {"args_contains": {"api_key": KEY}, "tag": URL}
    runner = await new_runner(conn, pool)
    for given in ({"tag": URL}, where):
        done = await operate(conn, runner, "add_tags", {"tags": [f"{URL}/{len(given)}"]}, given)
        await read(f"/operations/{done['id']}")
        await read(f"/api/batch-ops/{done['id']}/items")
        await read(f"/api/batch-ops/{done['id']}/undo/preview", {})
        await read(f"/operations/{done['id']}/undo")
        if given is not where:
            await read(f"/api/batch-ops/{done['id']}/continue/preview", {})


async def test_unmatched_positional_values_are_hidden(jobs, read, conn, pool):
    where = {"args_in": {"path": "args.0", "values": [KEY]}}
    done = await operate(conn, await new_runner(conn, pool), "cancel", {}, where)
    assert "•••" in await read(f"/api/batch-ops/{done['id']}/unmatched")


async def test_failures_are_not_explained_by_a_copy_of_hidden_metadata(conn, read):
    options = {"tags": [f"a:{COOKIE}", "tenant:acme"], "metadata": {"cookie": COOKIE}}
    failing = [new_job("send_invoice", "{}", "billing", **options)] * 20
    await attempt(conn, failing + [invoice(n, "globex") for n in range(80)], is_of("acme"))
    assert "tenant:acme" in await read("/api/jobs/why")


async def test_values_of_rules_hide_copies(jobs, read, client, conn):
    for per, value in {"tag:account": KEY, "arg:visit": COOKIE, "tag:amqp": URL[5:]}.items():
        rule = await client.create_rule("breaker", {"per": per}, WHERE)
        await conn.execute(
            """INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at)
               VALUES (%(id)s, awa.value_key(%(value)s), %(value)s, 'open', 'tomorrow')""",
            {"id": rule["id"], "value": value},
        )
        assert "•••" in await read(f"/api/rules/{rule['id']}")
    for path in ("/api/events", "/"):
        assert "account=•••" in await read(path)


async def test_count_in_a_fleet_reads_each_job_in_its_own_database(two):
    for name, url in two.urls.items():
        async with awa.AsyncClient(url) as client:
            await client.insert({"pin": KEY + name}, **WHERE, tags=[f"{name}:{KEY}{name}"])
    async with caller(two.urls, "viewer") as (http, _):
        groups = (await http.get("/api/jobs/groups?by=tags")).json()
    assert {item["value"] for item in groups["items"]} == {"eu:•••", "us:•••", None}
