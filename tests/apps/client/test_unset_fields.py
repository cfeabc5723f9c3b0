"""Validators don't see the defaults of a model's unset fields, as in pydantic itself."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Annotated, Literal
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field, create_model, field_validator, model_validator

import awa
from awa.core.arguments.payload import decoder, encode
from awa.core.arguments.signature import SHAPE_KEY, read_stored
from awa.testing import drain, run_job


class Patch(BaseModel):
    name: str | None = None
    email: str | None = Field(None, alias="eMail")
    tags: list[str] = Field(default_factory=list, min_length=1)

    @field_validator("email")
    @classmethod
    def lower(cls, value):
        return value.lower()


class Loose(BaseModel):
    name: str = None
    count: int = Field(0, gt=0)


class Page(BaseModel):
    limit: int = 10


class Either(BaseModel):
    a: int | None = None
    b: int | None = None

    @model_validator(mode="after")
    def only_one(self):
        assert len(self.model_fields_set) == 1
        return self


class Cat(Patch):
    kind: Literal["cat"] = "cat"


class Dog(Patch):
    kind: Literal["dog"] = "dog"


class Event(Patch):
    id: UUID = Field(default_factory=uuid4)


@dataclass
class Change:
    patch: Patch


def described(value):
    if isinstance(value, BaseModel):
        return value, value.model_fields_set
    return list(map(described, value)) if isinstance(value, list) else described(value.patch)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Patch, Patch(name="Ada")),
        (Loose, Loose()),
        (Either, Either(b=None)),
        (Event, Event(name="Ada")),
        (Change, Change(Patch())),
        (list[Patch], [Patch(eMail="a@example.org"), Patch(tags=["a"]), Patch()]),
        (Cat | Dog, Dog()),
        (Page | Loose, Loose(count=1)),
        (Annotated[Cat | Dog, Field(discriminator="kind")], Dog()),
    ],
)
async def test_partial_model_arrives_as_it_is(hint, value):
    client = awa.AsyncClient()

    @client.task
    async def update(given: hint, numbers: Generator[int]) -> None:
        assert (described(given), list(numbers)) == (described(value), [1])

    assert (await run_job(client, update.draft(value, iter([1])))).outcome == "completed"


@pytest.mark.parametrize("args", [Patch(name="Ada"), Loose(), Event(), Change(Patch())])
async def test_partial_argument_object_arrives_as_it_is(client, args):
    client.task(type(args))(lambda job: None)
    await client.insert_many([args] * 2)
    for _ in range(2):
        job = await client.insert(args, unique_opts={"on_conflict": "ignore"})
        assert job.args == args
    seen = []
    client.middleware(lambda job, call_next: seen.append(described(job.args)))
    await drain(client, reraise=True)
    assert seen == [described(args)] * 3


async def test_all_fields_are_stored_and_an_edit_sets_its_fields(client):
    @client.task
    async def update(patch: Patch) -> dict:
        return patch.model_dump(exclude_unset=True)

    job = await update.enqueue(Patch())
    stored = {"patch": {"name": None, "eMail": None, "tags": []}}
    assert (await client.get_job(job.id)).args == stored
    await client.edit_job_args(job.id, set={"patch.name": "Ada", "patch.tags": ["a"]})
    assert [ran.returned for ran in await drain(client)] == [{"name": "Ada", "tags": ["a"]}]


@pytest.mark.parametrize("default", [5, ...], ids=["changed", "removed"])
async def test_job_keeps_its_value_if_a_deploy_changes_the_default(client, database_url, default):
    def declare(client, default):
        check = field_validator("limit")(lambda value: value)
        model = create_model("Page", limit=(int, default), __validators__={"check": check})

        @client.task
        async def read(page: model) -> int:
            return page.limit

        return read

    await declare(client, 3).enqueue({})
    async with awa.AsyncClient(database_url) as newer:
        declare(newer, default)
        assert [ran.returned for ran in await drain(newer, reraise=True)] == [3]


async def test_workflow_passes_a_partial_model_to_its_child(client):
    @client.task
    async def update(patch: Event) -> list:
        return sorted(patch.model_fields_set)

    @client.workflow
    async def flow(patch: Event) -> list:
        return await update.run(patch)

    job = await flow.enqueue(Event(name="Ada"))
    await drain(client, reraise=True)
    assert await client.result(job, 0) == ["name"]


def test_job_that_omits_a_computed_default_survives_a_failing_factory():
    """Release 0.8.0 has listed the fields with a factory among the omitted keys."""

    class Report(BaseModel):
        region: str = Field(default_factory=lambda: {}["region"])

    metadata = {SHAPE_KEY: {"omitted": {"region": True}}}
    assert read_stored(decoder(Report), encode, '{"region": "eu"}', metadata).region == "eu"
