"""The scope of a job: unique jobs merge only within it, and what a job enqueues inherits it."""

import asyncio
import json
from contextvars import ContextVar

import psycopg
import pytest

import awa
from awa import testing
from awa.core import context
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually

values: ContextVar[dict | None] = ContextVar("values", default=None)
IGNORE = {"on_conflict": "ignore"}
FORMS = {
    "arguments": {"unique_opts": IGNORE},
    "some arguments": {"unique_opts": IGNORE | {"by_args": ["n"]}},
    "kind": {"unique_opts": IGNORE | {"by_args": False}},
    "key": {"unique_opts": IGNORE | {"key": "k"}},
    "period": {"unique_opts": IGNORE | {"by_period": 900_000_000, "by_queue": True}},
    "replace": {"unique_opts": {"on_conflict": "replace"}},
    "debounce": {"debounce": awa.Debounce("n-{n}", seconds=600)},
}


@pytest.fixture(autouse=True)
def _hook(monkeypatch):
    monkeypatch.setattr(context, "hooks", [])
    declare(["tenant"])


def declare(scope):
    context.hooks.clear()
    awa.before_enqueue(scope=scope)(values.get)


async def as_tenant(tenant, call, *args, **others):
    token = values.set({"tenant": tenant, **others})
    try:
        return await call(*args)
    finally:
        values.reset(token)


def task_of(client, kind="work", **options):
    def work(n: int) -> None: ...

    return client.task(work, kind=kind, **options)


async def stored_before(tenant, task):
    """Return a job as a producer stores it that doesn't know scopes."""
    declare([])
    job = await as_tenant(tenant, task.enqueue, 1)
    declare(["tenant"])
    return job


async def operate(client, op_kind, spec, **terms):
    selection = {"queue": "default", **terms}
    operation = await client.submit_batch_operation(op_kind, spec, filter=selection)
    return await client.wait_batch_operation(operation["id"], timeout=30)


@pytest.mark.parametrize("form", FORMS)
async def test_equal_calls_merge_only_within_one_scope(client, form):
    task = task_of(client, **FORMS[form])
    tenants = ["acme", "globex", "", 7, "7"]
    first = [(await as_tenant(name, task.enqueue, 1, request=1)).id for name in tenants]
    assert len(set(first)) == len(tenants)
    assert [(await as_tenant(name, task.enqueue, 1, request=2)).id for name in tenants] == first
    for name, job_id in zip(tenants, first, strict=True):
        jobs = await as_tenant(name, task.enqueue_many, [(1,), (1,)])
        assert [job.id for job in jobs] == [job_id, job_id]
    assert (await as_tenant("globex", client.cancel_by_unique_key, task.draft(1))).id == first[1]
    with pytest.raises(awa.NotFound):
        await as_tenant("initech", client.cancel_by_unique_key, task.draft(1))


async def test_empty_scope_merges_all_contexts(client):
    declare([])
    task = task_of(client, unique_opts=IGNORE)
    assert len({(await as_tenant(name, task.enqueue, 1)).id for name in "ab"}) == 1


@pytest.mark.parametrize("form", ["arguments", "debounce"])
async def test_unique_job_with_a_context_needs_a_declared_scope(client, form):
    task = task_of(client, **FORMS[form])
    older = await stored_before("acme", task)
    declare(None)
    with pytest.raises(awa.ValidationError) as refusal:
        await as_tenant("acme", task.enqueue, 2)
    assert '@awa.before_enqueue(scope=["tenant"])' in refusal.value.hint
    assert (await as_tenant(None, task.enqueue, 2)).insertion == "inserted"
    assert (await as_tenant("acme", task_of(client, "plain").enqueue, 2)).insertion == "inserted"
    assert (await as_tenant("acme", client.cancel_by_unique_key, task.draft(1))).id == older.id


async def test_misspelt_key_of_the_scope_is_refused(client):
    declare(["tennant"])
    with pytest.raises(awa.ValidationError, match="'tennant', but the context has only 'tenant'"):
        await as_tenant("acme", task_of(client, unique_opts=IGNORE).enqueue, 1)


@pytest.mark.parametrize("scope", ["tenant", [1], [""], {"tenant": 1}])
def test_scope_is_a_list_of_keys(scope):
    with pytest.raises(awa.ValidationError, match="scope"):
        awa.before_enqueue(scope=scope)


@pytest.mark.parametrize("form", FORMS)
async def test_job_from_before_the_declaration_belongs_to_its_context(client, form):
    task = task_of(client, **FORMS[form])
    older = await stored_before("acme", task)
    with pytest.raises(awa.NotFound):
        await as_tenant("globex", client.cancel_by_unique_key, task.draft(1))
    assert (await as_tenant("globex", task.enqueue, 1)).id != older.id
    assert (await as_tenant("acme", task.enqueue, 1)).id == older.id
    assert (await as_tenant("acme", client.cancel_by_unique_key, task.draft(1))).id == older.id


async def test_debounced_jobs_of_two_scopes_run_at_the_same_time(client, conn):
    task = task_of(client, debounce=awa.Debounce(lambda args: "x" * 185, seconds=60))
    jobs = [await as_tenant(name, task.enqueue, 1) for name in ("acme", "globex")]
    world = await World.on(conn)
    await world.promote(await world.now(later_s=100))
    assert sorted(await world.claim_ids()) == [job.id for job in jobs]
    await as_tenant("acme", task.enqueue, 1)
    await world.promote(await world.now(later_s=100))
    assert await world.claim_ids() == []


@pytest.mark.parametrize("form", ["arguments", "some arguments", "period", "debounce"])
async def test_operations_keep_the_scope_of_a_key(client, form):
    old, new = (task_of(client, kind, **FORMS[form]) for kind in ("old", "new"))
    await client.start(["elsewhere"])
    tenants = ("acme", "globex")
    ids = [(await as_tenant(name, old.enqueue, 1)).id for name in tenants]

    async def merged(task, n):
        return [(await as_tenant(name, task.enqueue, n)).id for name in tenants]

    renamed = await operate(client, "set_kind", {"kind": "new"})
    assert await merged(new, 1) == ids
    if form == "debounce":
        return
    edited = await operate(client, "edit_args", {"set": {"n": 2}})
    assert await merged(new, 2) == ids
    for operation in (edited, renamed):
        undo = await client.undo_batch_operation(operation["id"])
        await client.wait_batch_operation(undo["id"], timeout=30)
    assert await merged(old, 1) == ids
    await operate(client, "cancel", {})
    await operate(client, "retry", {}, state="cancelled")
    assert await merged(old, 1) == ids


@pytest.mark.parametrize("form", ["arguments", "period", "debounce"])
async def test_exported_key_keeps_its_scope(client, conn, form):
    task = task_of(client, **FORMS[form])
    job = await as_tenant("acme", task.enqueue, 1)
    world = await World.on(conn)
    key, concurrency_key, _ = await world.fetch("SELECT * FROM awa.stored_keys(%s)", job.id)
    await client.cancel(job.id)
    (copy,) = await world.fetch(
        "SELECT awa.enqueue('work', '{\"n\": 1}', unique_opts => %s, concurrency_key => %s,"
        " metadata => %s)",
        *(json.dumps({"key": f"_awa_stored:{key.hex()}"}), concurrency_key),
        json.dumps(dict(job.metadata)),
    )
    assert (await as_tenant("acme", task.enqueue, 1)).id == copy
    assert (await as_tenant("globex", task.enqueue, 1)).id != copy


async def test_sql_names_the_scope_in_the_metadata(client, conn):
    job = await as_tenant("acme", task_of(client, unique_opts=IGNORE).enqueue, 1)
    world = await World.on(conn)
    for tenant, holder in (("acme", job.id), ("globex", None)):
        metadata = json.dumps({"_awa_context": {"tenant": tenant}, "_awa_scope": ["tenant"]})
        call = "SELECT awa.unique_holder('work', '{\"n\": 1}', 'default', '{}', metadata => %s)"
        assert await world.fetch(call, metadata) == (holder,)
    unscoped = json.dumps({"_awa_context": {"tenant": "acme"}})
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="_awa_scope"):
        await conn.execute(
            "SELECT awa.enqueue('k', unique_opts => '{}', metadata => %s)", [unscoped]
        )


@pytest.mark.parametrize("has_hook", [False, True])
async def test_whatever_a_job_enqueues_inherits_its_scope(client, has_hook):
    leaf = task_of(client, "leaf", queue="leaves", unique_opts=IGNORE)

    @client.task
    def middle(job: awa.Job) -> None:
        leaf.enqueue_sync(1)
        job.follow_up(leaf.draft(2))

    @client.task(on_completed=lambda job: leaf.draft(3))
    async def root() -> None:
        await middle.enqueue()
        await client.insert_many([{"n": 4}, {"n": 5}], kind="other", queue="leaves")
        await asyncio.to_thread(leaf.enqueue_sync, 6)

    for name in ("acme", "globex"):
        await as_tenant(name, root.enqueue, request="r")
    if not has_hook:
        context.hooks.clear()
    await client.start(["default"])

    async def leaves():
        jobs = await client.list_jobs(queue="leaves")
        return jobs if len(jobs) == 12 else None

    assert {(job.args["n"], *sorted(job.context.items())) for job in await eventually(leaves)} == {
        (n, *([("request", "r")] if n == 3 else []), ("tenant", name))
        for n in range(1, 7)
        for name in ("acme", "globex")
    }


async def test_hook_replaces_an_inherited_value_unless_it_is_none(client):
    leaf = task_of(client, "leaf", queue="leaves")

    @client.task
    async def root() -> None:
        await as_tenant("globex", leaf.enqueue, 1)
        await as_tenant(None, leaf.enqueue, 2)

    await as_tenant("acme", root.enqueue)
    await testing.drain(client, "default")
    jobs = await client.list_jobs(queue="leaves")
    assert {job.args["n"]: job.context["tenant"] for job in jobs} == {1: "globex", 2: "acme"}


def in_pool(job: awa.Job) -> None:
    job.follow_up({}, kind="leaf", queue="leaves", unique_opts={})


async def test_process_of_the_pool_inherits_the_scope(client):
    task = client.task(in_pool, executor="process")
    jobs = [await as_tenant(name, task.enqueue) for name in ("acme", "globex")]
    await client.start(["default"])
    for job in jobs:
        await client.result(job, timeout=60)
    leaves = await client.list_jobs(queue="leaves")
    assert sorted(job.context["tenant"] for job in leaves) == ["acme", "globex"]


async def test_unique_on_completed_without_a_declared_scope_compares_the_whole_context(client):
    declare(None)
    leaf = task_of(client, "leaf", queue="leaves", unique_opts={})
    root = task_of(client, "root", on_completed=lambda job: leaf.draft(1))
    for name in ("acme", "globex", "acme"):
        await as_tenant(name, root.enqueue, 1, user=None)
    await testing.drain(client, "default")
    leaves = await client.list_jobs(queue="leaves")
    assert sorted(job.context["tenant"] for job in leaves) == ["acme", "globex"]


@pytest.mark.parametrize(("op_kind", "spec"), [("rerun", {}), ("move_queue", {"queue": "slow"})])
async def test_copied_and_moved_jobs_keep_their_scope(client, op_kind, spec):
    task = task_of(client, unique_opts=IGNORE)
    for tenant in ("acme", "globex"):
        await as_tenant(tenant, task.enqueue, 1)
    if op_kind == "rerun":
        await testing.drain(client)
    await client.start(roles=["maintenance"])

    assert (await operate(client, op_kind, spec))["processed"] == 2

    waiting = {job.context["tenant"]: job.id for job in await client.list_jobs(state="available")}
    assert waiting.keys() == {"acme", "globex"}
    assert (await as_tenant("initech", task.enqueue, 1)).id not in waiting.values()
