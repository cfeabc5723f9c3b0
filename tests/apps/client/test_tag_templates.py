"""Templates in the tags of a task are filled from the arguments of each job."""

from dataclasses import dataclass

import pytest

import awa


@dataclass
class Ingest:
    tenant: str


async def test_templates_are_filled_on_every_path(client):
    @client.task(tags=["tenant:{tenant}", "{{x}}"])
    async def ingest(tenant: str = "own") -> None: ...

    @client.task(Ingest, kind="object", tags=["tenant:{tenant}", "{{x}}"])
    async def handle(job: awa.Job[Ingest]) -> None: ...

    jobs = [
        await ingest.enqueue("a"),
        await ingest.enqueue(),
        *await ingest.enqueue_many([("b",), ("c",)]),
        await client.insert(Ingest("d")),
        *await client.insert_many([Ingest("e"), Ingest("f")]),
        await client.insert({"tenant": "g"}, kind=ingest.kind),
    ]
    assert [(await client.get_job(job.id)).tags for job in jobs] == [
        (f"tenant:{name}", "{x}") for name in ("a", "own", *"bcdefg")
    ]


async def test_tags_of_a_call_are_stored_as_they_are(client):
    task = client.task(lambda tenant: None, kind="ingest", tags=["tenant:{tenant}"])
    assert (await task.options(tags=["{tenant}"]).enqueue("a")).tags == ("{tenant}",)


async def test_invalid_templates_are_refused(client):
    with pytest.raises(awa.ValidationError, match="may only name fields"):
        client.task(lambda user: None, kind="nested", tags=["{user.id}"])
    task = client.task(lambda tenant: None, kind="misspelt", tags=["{tennant}"])
    with pytest.raises(awa.ValidationError, match="no field 'tennant'"):
        await task.enqueue("a")
