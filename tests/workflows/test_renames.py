"""Open workflows go on after an operator renames the arguments or the kind of their children."""

from dataclasses import dataclass

import pytest

import awa
from awa.testing import drain


@dataclass
class OldPage:
    no: int
    language: str = "en"


@dataclass
class NewPage:
    number: int
    language: str = "en"


async def old_embed(doc_id: int, page: OldPage | None = None) -> int:
    return doc_id


async def new_embed(page: NewPage | None = None, document_id: int = 0) -> int:
    return document_id


def old_call(task, n):
    return task.run(n, OldPage(1))


def new_call(task, n):
    return task.run(NewPage(1), document_id=n)


RENAME = {"doc_id": "document_id", "page.no": "page.number"}


def deploy(client, function, call, kind="embed"):
    """Replace the client's tasks. The workflow waits for its children, and then for a signal."""
    client.tasks = type(client.tasks)()
    embed = client.task(kind=kind, queue="embed")(function)

    @client.workflow(kind="ingest")
    async def ingest(count: int) -> list[int]:
        results = await awa.gather((call(embed, n) for n in range(count)), limit=2)
        await awa.receive("go")
        return results

    return ingest


async def started(client, ingest, count):
    job = await ingest.enqueue(count)
    await drain(client, "default")
    await client.signal(job, "go")
    return job


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("kind", ["embed", "vectorize"])
async def test_parents_complete_after_a_rename(client, count, kind):
    ingest = deploy(client, old_embed, old_call)
    past_its_children = await ingest.enqueue(count)
    await drain(client)
    job = await started(client, ingest, count)
    deploy(client, new_embed, new_call, kind)
    await client.bulk.edit_args("kind:embed", rename=RENAME)
    await drain(client, "idle")
    if kind != "embed":
        await client.bulk.set_kind("kind:embed", kind=kind)
    await client.signal(past_its_children, "go")
    await drain(client, reraise=True)
    for workflow in (job, past_its_children):
        assert await client.result(workflow, timeout=0) == list(range(count))
    assert len(await client.list_jobs(queue="embed")) == 2 * count


async def test_parents_complete_after_an_undo_and_a_rollback(client):
    job = await started(client, deploy(client, old_embed, old_call), 1)
    ingest = deploy(client, new_embed, new_call)
    of_new_code = await ingest.enqueue(1)
    edit = await client.bulk.edit_args("kind:embed", rename=RENAME)
    await drain(client, "default")
    await client.bulk.undo(edit["id"])
    await drain(client, "idle")
    await client.bulk.edit_args("kind:embed", rename={new: old for old, new in RENAME.items()})
    deploy(client, old_embed, old_call)
    await client.signal(of_new_code, "go")
    await drain(client, reraise=True)
    assert [await client.result(one, timeout=0) for one in (job, of_new_code)] == [[0], [0]]


async def test_other_value_still_stops_the_workflow(client):
    await started(client, deploy(client, old_embed, old_call), 1)
    deploy(client, new_embed, lambda task, n: new_call(task, n + 1))
    await client.bulk.edit_args("kind:embed", rename=RENAME)
    assert type((await drain(client))[-1].exception) is awa.WorkflowChanged


async def test_kind_that_the_code_still_has_is_another_task(client):
    await started(client, deploy(client, old_embed, old_call), 1)
    deploy(client, old_embed, old_call, "vectorize")
    client.task(kind="embed")(old_embed)
    await client.bulk.set_kind("kind:embed", kind="vectorize")
    assert type((await drain(client))[-1].exception) is awa.WorkflowChanged
