"""Every interface can retry jobs in another queue, and with another priority."""

import json
import re

import pytest

from awa.core.errors import ValidationError
from tests.batch.kinds.states import add_letters, fail
from tests.batch.kit import WORK, jobs_by, run_to_end, value
from tests.fixtures.refusals import fields

SLOW = {"queue": "slow", "priority": 4}
FORM = {"q": "kind:work", "op_kind": "retry", "retry.queue": "slow", "retry.priority": "4"}


@pytest.mark.parametrize("interface", ["python", "http", "sql", "console"])
async def test_jobs_get_the_queue_and_the_priority(
    *, conn, runner, client, api, console, interface
):
    await fail(conn, 2)
    match interface:
        case "python":
            await client.bulk.retry("kind:work", **SLOW)
        case "http":
            await api.post(
                "/api/batch-ops", json={"op_kind": "retry", "filter": WORK, "spec": SLOW}
            )
        case "sql":
            call = "SELECT awa.submit_batch_operation('retry', %s, %s)"
            await value(conn, call, json.dumps(WORK), json.dumps(SLOW))
        case "console":
            page = await console.get("/operations/new", check="1", **FORM)
            await console.submit(page, "/operations/new")
    await run_to_end(runner)
    assert (await jobs_by(conn, "queue"), await jobs_by(conn, "priority")) == ({"slow": 2}, {4: 2})
    assert (await console.get("/timeline")).says("to the queue slow")


def test_command_gives_dead_letters_the_same_queue_and_priority(awa, rows, failed):
    words = ["bulk", "retry", "kind:k", "--to", "slow", "--priority", "4"]
    assert "moved to the queue slow" in awa(*words, "--preview").out
    assert awa(*words, "--dead-letters", "include", "--yes").code == 0
    submitted = rows("SELECT op_kind, spec, priority FROM awa.batch_operations ORDER BY 1")
    assert submitted == [("retry", SLOW, 2), ("retry_from_dlq", SLOW, 2)]


async def test_console_gives_dead_letters_the_same_queue_and_priority(conn, console):
    await fail(conn, 1)
    await add_letters(conn, 1)
    page = await console.get("/operations/new", check="1", **FORM)
    await console.submit(
        await console.follow(page.link("op_kind=retry_from_dlq")), "/operations/new"
    )
    assert await value(conn, "SELECT spec FROM awa.batch_operations") == SLOW


async def test_priority_alone_is_refused_in_python_with_both_spellings(client):
    with pytest.raises(ValidationError, check=fields("priority")) as refused:
        await client.bulk.retry(WORK, priority=1)
    assert await client.list_batch_operations() == []

    submitted = []
    for call in re.findall(r"submit_batch_operation\(.*?\)", refused.value.hint):
        operation = await eval(f"client.{call}", {"client": client, "filter": WORK})
        submitted.append((operation["spec"], operation["priority"]))
    assert submitted == [({"priority": 1}, 2), ({}, 1)]


async def test_priority_belongs_to_the_jobs_in_a_preview_and_with_a_queue(client):
    preview = await client.bulk.retry(WORK, priority=1, preview=True)
    operation = await client.bulk.submit(preview)
    assert (operation["spec"], operation["priority"]) == ({"priority": 1}, 2)
    operation = await client.bulk.retry(WORK, queue="slow", priority=1)
    assert (operation["spec"], operation["priority"]) == ({"queue": "slow", "priority": 1}, 2)
