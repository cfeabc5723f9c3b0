"""A unique or debounce key needs its tenant, unless the task has `scope=[]`."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar, copy_context

import psycopg
import pytest

import awa
from awa import testing
from awa.core import context
from awa.core.engine.inserting.task_keys import publish_keys

values: ContextVar[dict | None] = ContextVar("values", default=None)
IGNORE = {"on_conflict": "ignore"}
FORMS = {
    "arguments": {"unique_opts": IGNORE},
    "key": {"unique_opts": IGNORE | {"key": "k"}},
    "period": {"unique_opts": IGNORE | {"by_period": 900_000_000, "by_queue": True}},
    "replace": {"unique_opts": {"on_conflict": "replace"}},
    "debounce": {"debounce": awa.Debounce("n-{n}", seconds=600)},
}


@pytest.fixture(autouse=True)
def _hook(monkeypatch):
    monkeypatch.setattr(context, "hooks", [])
    awa.before_enqueue(scope=["tenant"])(values.get)


@pytest.fixture
async def producer(database_url):
    """A client without tasks."""
    async with awa.AsyncClient(database_url) as producer:
        yield producer


@contextmanager
def request_of(tenant, **others):
    token = values.set({"tenant": tenant, **others})
    try:
        yield
    finally:
        values.reset(token)


@contextmanager
def refused(key="tenant"):
    with pytest.raises(awa.ValidationError) as refusal:
        yield
    assert f"set {key!r}" in refusal.value.hint
    assert "@client.task(scope=[])" in refusal.value.hint


def task_of(client, kind="work", **options):
    def work(n: int) -> None: ...

    return client.task(work, kind=kind, **options)


def ways_to_enqueue(client, conn, task):
    return [
        lambda: task.enqueue(1),
        lambda: task.enqueue_many([(1,), (1,)]),
        lambda: client.insert({"n": 1}, kind="work"),
        lambda: client.insert_many([task.draft(1)]),
        lambda: awa.bridge.insert_job(conn, task.draft(1)),
    ]


@pytest.mark.parametrize("context_values", [None, {"tenant": None}, {"request": 7}])
@pytest.mark.parametrize("form", ["arguments", "key", "debounce"])
async def test_call_without_a_tenant_is_refused(client, conn, form, context_values):
    task = task_of(client, **FORMS[form])
    values.set(context_values)
    for call in (
        *ways_to_enqueue(client, conn, task),
        lambda: client.cancel_by_unique_key(task.draft(1)),
        lambda: client.cancel_by_unique_key(key="k"),
        lambda: client.set_cron_job("dynamic", "@yearly", task.draft(1)),
    ):
        with refused():
            await call()
    assert await client.list_jobs() == await client.list_cron_jobs() == []


async def test_only_keys_need_a_tenant(client):
    plain = task_of(client, "plain", concurrency_key="n-{n}")
    skipped = task_of(client, "skipped", debounce=awa.Debounce(lambda args: None, seconds=1))
    unique = task_of(client, unique_opts=IGNORE)
    assert (await plain.enqueue(1)).insertion == (await skipped.enqueue(1)).insertion == "inserted"
    await client.set_cron_job("dynamic", "@yearly", plain.draft(1))
    assert (await testing.run_job(client, unique.draft(1))).outcome == "completed"


async def test_each_key_of_the_scope_needs_a_value(client):
    awa.before_enqueue(lambda: {"region": "eu"}, scope=["region"])
    task = task_of(client, unique_opts=IGNORE)
    with request_of("acme"):
        await task.enqueue(1)
        await client.set_cron_job("dynamic", "@yearly", task.draft(1))
    with refused():
        await task.enqueue(1)
    with refused():
        await client.set_cron_job("dynamic", "@daily", task.draft(1))


async def test_thread_needs_the_context_of_its_job(client):
    rebuild = task_of(client, queue="index", unique_opts=IGNORE)

    @client.task
    def import_pages() -> None:
        with ThreadPoolExecutor(1) as pool:
            with refused():
                pool.submit(rebuild.enqueue_sync, 1).result()
            pool.submit(copy_context().run, rebuild.enqueue_sync, 1).result()

    for name in ("acme", "globex"):
        with request_of(name):
            await import_pages.enqueue()
    await testing.drain(client, "default", reraise=True)
    jobs = await client.list_jobs(queue="index")
    assert sorted(job.context["tenant"] for job in jobs) == ["acme", "globex"]


@pytest.mark.parametrize("form", FORMS)
async def test_calls_of_an_unscoped_task_merge_whoever_makes_them(client, conn, form):
    task = task_of(client, scope=[], **FORMS[form])
    with request_of("acme"):
        job = await task.enqueue(1)
    assert job.context == {"tenant": "acme"}
    for tenant in ("globex", None):
        with request_of(tenant):
            for call in ways_to_enqueue(client, conn, task):
                await call()
    assert [stored.id for stored in await client.list_jobs()] == [job.id]
    assert (await client.cancel_by_unique_key(task.draft(1))).id == job.id
    with pytest.raises(awa.NotFound):
        await client.cancel_by_unique_key(task.draft(1))


@pytest.mark.parametrize("tenant", ["acme", "globex", None])
async def test_explicit_key_of_an_unscoped_task_is_found_without_its_kind(
    client, conn, producer, tenant
):
    task = task_of(client, scope=[]).options(unique_opts={"key": "k"})
    await publish_keys(conn, client.tasks)
    for canceller in (client, producer):
        with request_of("acme"):
            job = await task.enqueue(1)
        with request_of(tenant):
            assert (await canceller.cancel_by_unique_key(key="k")).id == job.id
            with pytest.raises(awa.NotFound):
                await canceller.cancel_by_unique_key(key="k", kind="work")


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(("owner", "caller"), [("acme", "acme"), (None, "acme"), (None, None)])
async def test_jobs_from_before_a_task_became_unscoped_are_found(
    client, producer, form, owner, caller
):
    with request_of(owner), pytest.MonkeyPatch.context() as before:
        before.setattr(context, "require_scope_values", lambda metadata: None)
        job = await task_of(producer, **FORMS[form]).enqueue(1)
    task = task_of(client, scope=[], **FORMS[form])
    with request_of(caller):
        assert (await task.enqueue(1)).id == job.id
        assert (await client.cancel_by_unique_key(task.draft(1))).id == job.id


async def test_unscoped_task_needs_no_declared_scope(client):
    context.hooks.clear()
    awa.before_enqueue(values.get)
    task = task_of(client, scope=[], unique_opts=IGNORE)
    for tenant in ("acme", "globex"):
        with request_of(tenant):
            await task.enqueue(1)
    assert len(await client.list_jobs()) == 1


@pytest.mark.parametrize("scope", [["tenant"], "", False])
def test_task_takes_only_an_empty_scope(scope):
    with pytest.raises(awa.ValidationError, match="only takes"):
        task_of(awa.AsyncClient(), scope=scope)


@pytest.mark.parametrize("has_hook", [True, False])
@pytest.mark.parametrize("form", ["arguments", "debounce"])
async def test_producer_without_the_task_follows_the_published_scope(
    client, conn, producer, form, has_hook
):
    task_of(client, "scoped", **FORMS[form])
    unscoped = task_of(client, scope=[], **FORMS[form])
    with request_of("acme"):
        job = await unscoped.enqueue(1)
    await publish_keys(conn, client.tasks)
    if not has_hook:
        context.hooks.clear()
    for call in (producer.insert, producer.cancel_by_unique_key):
        with refused():
            await call({"n": 1}, kind="scoped")
    with refused():
        await producer.set_cron_job("scoped", "@yearly", {"n": 1}, kind="scoped")
    await producer.set_cron_job("unscoped", "@yearly", {"n": 1}, kind="work")
    for call in (producer.insert, producer.cancel_by_unique_key):
        assert (await call({"n": 1}, kind="work")).id == job.id


async def test_commands_follow_the_published_scope(client, conn, awa):
    task_of(client, "scoped", unique_opts=IGNORE)
    task_of(client, scope=[], unique_opts=IGNORE)
    await publish_keys(conn, client.tasks)
    context.hooks.clear()
    args, acme = ("--args", '{"n": 1}'), ("--context", '{"tenant": "acme"}')
    owned = json.dumps({"metadata": {"_awa_context": {"tenant": "acme"}}})
    schedule = ("cron", "set", "report", "@yearly", "--kind", "scoped", *args)

    for arguments, is_accepted in [
        (("enqueue", "--kind", "scoped", *args), False),
        (("enqueue", "--kind", "scoped", *args, *acme), True),
        (("enqueue", "--kind", "work", *args), True),
        (("enqueue", "--kind", "work", *args, *acme), True),
        (schedule, False),
        ((*schedule, "--options", owned), True),
        (schedule, True),
    ]:
        result = await asyncio.to_thread(awa, *arguments)
        assert (result.code == 0, "scope=[]" not in result.err) == (is_accepted, is_accepted)
    assert sorted(job.kind for job in await client.list_jobs()) == ["scoped", "work"]
    assert (await client.trigger_cron_job("report")).context == {"tenant": "acme"}


async def test_http_follows_the_published_scope(client, conn, api):
    task_of(client, "scoped", unique_opts=IGNORE)
    task_of(client, scope=[], unique_opts=IGNORE)
    await publish_keys(conn, client.tasks)
    context.hooks.clear()
    acme = {"metadata": {"_awa_context": {"tenant": "acme"}}}

    async def post(kind, **fields):
        return await api.post("/api/jobs", json={"kind": kind, "args": {"n": 1}, **fields})

    refusal = await post("scoped")
    assert refusal.is_client_error
    assert "scope=[]" in refusal.text
    for response in (await post("scoped", **acme), await post("work"), await post("work", **acme)):
        assert response.is_success
    assert sorted(job.kind for job in await client.list_jobs()) == ["scoped", "work"]


async def test_fleet_follows_the_published_scope(client, conn, database_url):
    task_of(client, "scoped")
    task_of(client, scope=[])
    await publish_keys(conn, client.tasks)
    async with awa.Fleet({"eu": database_url}) as fleet:
        with refused():
            await fleet.insert({"n": 1}, kind="scoped", unique_opts=IGNORE)
        job = await fleet.insert({"n": 1}, kind="work", unique_opts=IGNORE)
        (duplicate,) = await fleet.insert_many([{"n": 1}], kind="work", unique_opts=IGNORE)
    assert duplicate.id == job.id


async def test_sql_refuses_a_scope_without_its_values(conn):
    async def enqueue(scope, unique_opts="{}"):
        metadata = json.dumps({"_awa_context": {"region": "eu"}, "_awa_scope": scope})
        call = "SELECT awa.enqueue('k', unique_opts => %s, metadata => %s)"
        await conn.execute(call, [unique_opts, metadata])

    with pytest.raises(psycopg.errors.InvalidParameterValue, match="needs a value"):
        await enqueue(["region", "tenant"])
    await enqueue(["tenant"], None)
    await enqueue(["region"])
    await enqueue([])


@pytest.mark.parametrize("has_task", [True, False])
async def test_declared_schedule_needs_no_tenant(client, conn, producer, has_task):
    task_of(client, unique_opts=IGNORE)
    task_of(producer, "other")
    await publish_keys(conn, client.tasks)
    declaring = client if has_task else producer
    declaring.periodic("nightly", "@yearly", {"n": 1}, kind="work")
    await declaring.start(["elsewhere"])
    assert "_awa_scope" not in (await client.trigger_cron_job("nightly")).metadata


@pytest.mark.parametrize("way", ["follow_up", "on_completed"])
@pytest.mark.parametrize(("scope", "state"), [(None, "failed"), ([], "completed")])
async def test_unique_follow_up_of_a_job_without_a_tenant(client, way, scope, state):
    leaf = task_of(client, queue="leaves", scope=scope, unique_opts=IGNORE)
    hook = (lambda job: leaf.draft(1)) if way == "on_completed" else None

    @client.task(max_attempts=1, on_completed=hook)
    async def sweep(job: awa.Job) -> None:
        if way == "follow_up":
            job.follow_up(leaf.draft(1))

    job = await sweep.enqueue()
    await testing.drain(client, "default")
    assert (await client.get_job(job.id)).state == state
    assert len(await client.list_jobs(queue="leaves")) == (state == "completed")


async def test_unique_workflow_without_a_tenant_continues_as_new(client):
    @client.workflow(unique_opts=IGNORE)
    async def count_down(n: int) -> str:
        if n:
            await awa.continue_as_new(n - 1)
        return "done"

    client.periodic("nightly", "@yearly", count_down.draft(1))
    await client.start(["default"])
    assert await client.result(await client.trigger_cron_job("nightly"), timeout=60) == "done"


async def test_workflow_can_be_unscoped(client):
    @client.workflow(scope=[], unique_opts=IGNORE)
    async def onboard(account: int) -> None: ...

    job = await onboard.enqueue(7)
    with request_of("acme"):
        assert (await onboard.enqueue(7)).id == job.id
