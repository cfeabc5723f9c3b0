"""Jobs from `awa enqueue` and HTTP get the options of their task."""

import asyncio
import json
from uuid import uuid4

import pytest

from awa import AsyncClient, Debounce
from awa.core.engine.inserting.task_keys import declare_tasks, follow_workers, publish_keys
from awa.core.engine.working import runtimes


async def charge(order: int, tenant: str = "acme") -> None: ...


@pytest.fixture(params=["command", "file", "http"])
def enqueue(request, awa, api, conn, tmp_path):
    """Publish a task's options, and enqueue a job for it. Returns the response."""

    async def send(task, **job):
        client = AsyncClient()
        client.task(charge, **task)
        await publish_keys(conn, client.tasks)
        fields = {"kind": "charge", "args": {"order": 7}, **job}
        if request.param == "http":
            return (await api.post("/api/jobs", json=fields)).json()
        (tmp_path / "job").write_text(json.dumps(fields))
        flags = {"file": tmp_path / "job"}
        if request.param == "command":
            flags = fields | {"args": json.dumps(fields["args"])}
        words = [f"--{name.replace('_', '-')}={value}" for name, value in flags.items()]
        words = [word.replace("task-options=False", "no-task-options") for word in words]
        ran = await asyncio.to_thread(awa, "--json", "enqueue", *words)
        return ran.err if ran.code else ran.document

    return send


async def test_options_of_the_caller_replace_those_of_the_task(enqueue, rows):
    task = {"queue": "billing", "max_attempts": 1, "priority": 1, "tags": ["é"], "expires": 60}
    await enqueue(task)
    await enqueue(task, queue="default", max_attempts=25, expires=5)
    columns = "queue, max_attempts, priority, tags, metadata -> '_awa_expires'"
    assert rows(f"SELECT {columns} FROM awa.jobs ORDER BY id") == [
        ("billing", 1, 1, ["é"], 60),
        ("default", 25, 1, ["é"], 5),
    ]


async def test_order_comes_from_the_task_or_the_caller(enqueue, rows):
    await enqueue({"concurrency_key": "{tenant}", "sequential": "continue"})
    await enqueue({}, concurrency_key="k", sequential="true")
    modes = rows("SELECT metadata -> '_awa_sequential' FROM awa.jobs ORDER BY id")
    assert modes == [("continue",), (True,)]


async def test_keys_of_the_task_apply_unless_they_are_functions(enqueue, awa):
    for _ in range(2):
        await enqueue({"concurrency_key": "{tenant}", "unique_opts": {"on_conflict": "ignore"}})
        await enqueue({"debounce": Debounce(key="{order}", seconds=600)})
    for task in {"concurrency_key": str}, {"debounce": Debounce(key=str, seconds=1)}:
        assert "with a function" in str(await enqueue(task))
    await enqueue({"concurrency_key": str}, concurrency_key="own")
    lines = (await asyncio.to_thread(awa, "job", "export", "kind:charge")).out.splitlines()
    keys = sorted(json.loads(line).get("concurrency_key") or "" for line in lines)
    assert keys == ["acme", "debounce:charge:7", "own"]


async def test_caller_can_do_without_the_options_of_the_task(enqueue, rows):
    for task in {"debounce": Debounce(key="{order}", seconds=600)}, {"unique_opts": {}}:
        for _ in range(2):
            await enqueue(task | {"queue": "billing"}, task_options=False, priority=1)
    assert (
        rows("SELECT queue, state::text, priority FROM awa.jobs")
        == [("default", "available", 1)] * 4
    )


async def test_request_or_command_decides_for_jobs_that_do_not(api, awa, conn, rows, tmp_path):
    await publish_keys(conn, tasks_in("billing"))
    jobs = [{"kind": "charge"}, {"kind": "charge", "task_options": True}]
    await api.post("/api/jobs", json={"jobs": jobs, "task_options": False})
    (tmp_path / "jobs").write_text(json.dumps(jobs))
    await asyncio.to_thread(awa, "enqueue", f"--file={tmp_path / 'jobs'}", "--no-task-options")
    assert rows("SELECT queue FROM awa.jobs ORDER BY id") == [("default",), ("billing",)] * 2


@pytest.mark.parametrize(
    ("task", "job", "is_refused"),
    [
        ({"expires": 60}, {}, True),
        ({}, {"expires": "2089-01-01T00:00:00Z"}, True),
        ({"expires": 60}, {"expires": "2091-01-01T00:00:00Z"}, False),
    ],
)
async def test_job_that_would_expire_before_it_is_due_is_refused(
    enqueue, rows, task, job, is_refused
):
    response = await enqueue(task, run_at="2090-01-01T00:00:00Z", **job)
    assert ("before it is due" in str(response)) is is_refused
    assert rows("SELECT count(*) FROM awa.jobs") == [(0 if is_refused else 1,)]


async def test_templates_in_the_tags_of_the_task_are_filled_in(enqueue, rows):
    await enqueue({"tags": ["tenant:{tenant}", "order:{order}"]})
    assert rows("SELECT tags FROM awa.jobs") == [(["tenant:acme", "order:7"],)]


async def test_context_of_the_command_gets_the_published_scope(
    awa, conn, rows, monkeypatch, tmp_path
):
    client = AsyncClient()
    client.task(charge, unique_opts={"on_conflict": "ignore"})

    async def enqueue_for(tenant, request, *words):
        values = json.dumps({"tenant": tenant, "request": request})
        return await asyncio.to_thread(awa, "enqueue", "--context", values, *words)

    await publish_keys(conn, client.tasks)
    assert "scope" in (await enqueue_for("acme", 0, "--kind=charge")).err
    with monkeypatch.context() as worker:
        worker.setattr("awa.core.context.declared_scope", lambda: ["tenant"])
        await publish_keys(conn, client.tasks)
    (tmp_path / "job").write_text('{"kind": "charge", "metadata": {"line": 1}}')
    await enqueue_for("acme", 1, "--kind=charge")
    await enqueue_for("acme", 2, "--kind=charge")
    await enqueue_for("globex", 3, f"--file={tmp_path / 'job'}")
    assert rows("SELECT metadata -> '_awa_context' FROM awa.jobs ORDER BY id") == [
        ({"tenant": "acme", "request": 1},),
        ({"tenant": "globex", "request": 3},),
    ]


def tasks_in(queue):
    client = AsyncClient()
    client.task(charge, queue=queue, concurrency_key=f"{queue}-{{tenant}}")
    return client.tasks


async def start(conn, queue):
    await runtimes.register(conn, runtime := uuid4(), ["worker"], {queue: 1}, kinds=["charge"])
    await declare_tasks(conn, runtime, tasks_in(queue))
    return runtime


async def in_force(conn, *ended):
    """Return the queue for new jobs after these runtimes have ended, one by one."""
    for runtime in ended:
        await runtimes.stop(conn, runtime)
        await follow_workers(conn)
    keys = await conn.execute("SELECT options, concurrency_key FROM awa.task_keys")
    ((options, template),) = await keys.fetchall()
    assert template == f"{json.loads(options)['queue']}-{{tenant}}"
    return json.loads(options)["queue"]


async def test_options_of_a_withdrawn_deploy_yield_to_the_live_workers(conn):
    current = await start(conn, "current")
    canary = await start(conn, "canary")
    assert await in_force(conn) == "canary"
    assert await in_force(conn, canary) == "current"
    assert await in_force(conn, current) == "current"  # scaled to zero


async def test_restart_of_an_old_worker_does_not_take_back_a_deploy(conn):
    old = await start(conn, "old")
    await start(conn, "new")
    await start(conn, "old")
    assert await in_force(conn) == await in_force(conn, old) == "new"


async def test_declaration_is_deleted_a_day_after_its_last_runtime(conn, rows):
    old = await start(conn, "old")
    await start(conn, "new")
    await conn.execute("UPDATE awa.task_declarations SET last_declared_at = '2020-01-01Z'")
    await conn.execute("DELETE FROM awa.runtimes WHERE id = %s", [old])
    await follow_workers(conn)
    assert rows("SELECT keys ->> 'concurrency_key' FROM awa.task_declarations") == [
        ("new-{tenant}",)
    ]


async def test_stopping_worker_withdraws_its_options(database_url, conn):
    await start(conn, "current")
    async with AsyncClient(database_url) as canary:
        canary.task(charge, queue="canary", concurrency_key="canary-{tenant}")
        await canary.start(["canary"], roles=["worker"])
        assert await in_force(conn) == "canary"
        await canary.shutdown()
    assert await in_force(conn) == "current"
