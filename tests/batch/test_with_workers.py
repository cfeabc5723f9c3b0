"""Reruns of jobs with a checkpoint, waits during an outage, and copied marks."""

import asyncio
import json

import httpx
import pytest

from awa import AsyncClient, Job, Settings, Snooze
from awa.core.checkpoint import noted, without_checkpoint
from tests.fixtures.waiting import until

URL = "https://ada:•••@example.org/hook"


async def test_rerun_gets_the_metadata_with_which_the_job_was_enqueued(database_url):
    seen = asyncio.Queue()
    async with AsyncClient(database_url) as client:

        @client.task
        async def load(job: Job) -> Snooze | None:
            seen.put_nowait({k: v for k, v in job.metadata.items() if k != "_awa_rerun_of"})
            job.update_metadata({"page": job.metadata["page"] + 1, "row": 80})
            return Snooze(0) if job.metadata["page"] < 3 else None

        await client.start(["default"])
        await client.wait_job(await load.options(metadata={"page": 1, "by": "ada"}).enqueue())
        await client.submit_batch_operation("rerun", {}, {"kind": "load"})
        first, second, again = [await seen.get() for _ in range(3)]
    assert first == again == {"page": 1, "by": "ada"} != second


def test_checkpoint_can_be_taken_out_of_the_metadata():
    metadata = original_metadata = {"page": None, "by": "ada"}
    for changes in ({"page": 2}, {"page": 3, "row": 1}, {"row": 2}):
        metadata = metadata | changes | noted(metadata, changes)
    assert without_checkpoint(metadata) == original_metadata


@pytest.mark.long
async def test_wait_outlasts_a_restart_of_the_database(own_server):
    async with AsyncClient(own_server.url(), settings=Settings(pool_timeout_s=2)) as client:
        await client.migrate()
        operation = (await client.set_priority(1, filter={"kind": "work"}))["id"]
        waiting = asyncio.create_task(client.wait_batch_operation(operation))
        await asyncio.to_thread(own_server.halt)
        with pytest.raises(TimeoutError, match="can't be read"):
            await client.wait_batch_operation(operation, timeout=0.1)
        await asyncio.to_thread(own_server.restart)
        async with AsyncClient(own_server.url()) as other:
            await other.cancel_batch_operation(operation)
        assert (await waiting)["state"] == "cancelled"


@pytest.mark.long
def test_maintenance_serves_health_and_the_submissions_of_commands(start, awa):
    program = start("--json", "maintenance", "run", "--health-port=0", "--health-host=127.0.0.1")
    address = json.loads(program.line())["running"]["health_url"]
    assert awa("bulk", "cancel", "kind:work", "--yes", "--watch").code == 0
    counted = 'awa_batch_operations_submitted_total{op_kind="cancel"} 1.0'
    with httpx.Client(base_url=address, timeout=60, trust_env=False) as http:
        until(lambda: http.get("/readyz").is_success and counted in http.get("/metrics").text)
    program.process.terminate()
    assert program.end().code == 0


@pytest.mark.parametrize(
    "words",
    [
        ("enqueue", "--kind", "a", "--args", json.dumps({"to": [{"api_key": "•••"}]})),
        ("enqueue", "--kind", "a", "--tag", URL),
        ("bulk", "edit-args", "kind:a", "--set", f"url={URL}", "--yes"),
        ("bulk", "cancel", "--filter", '{"args_contains": {"token": "•••"}}', "--yes"),
        ("rule", "hold", f'tag:"{URL}"', "--yes"),
    ],
)
def test_commands_refuse_the_mark_of_a_hidden_value(awa, words):
    ran = awa(*words)
    assert (ran.code, "stands for a hidden value" in ran.err) == (2, True)


async def test_routes_refuse_the_mark_but_not_other_bullets(api):
    refused = await api.post("/api/jobs", json={"kind": "a", "args": {"url": URL}})
    assert "stands for a hidden value" in refused.json()["error"]["message"]
    assert (await api.post("/api/jobs", json={"kind": "a", "args": {"card": "••• 42"}})).is_success
