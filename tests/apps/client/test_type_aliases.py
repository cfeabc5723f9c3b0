"""An alias from a `type` statement behaves like the type that it stands for."""

from dataclasses import dataclass
from datetime import date

import pydantic
import pytest

import awa
from awa.core.tasks.args_form import args_form
from awa.testing import drain, run_job


@dataclass
class Cat:
    name: str


@dataclass
class Dog:
    name: str


type AnyJob = awa.Job
type JobOf[T] = awa.Job[T]
type CatJob = JobOf[Cat]
type Tx = awa.Transaction
type Pet = Cat | Dog
type Maybe[T] = T | None
type Either[A, B] = B | A
type Ratio = float
type Tree = dict[str, Tree] | date

PETS = [Pet, Pet | None, Maybe[Pet], Either[Dog, Cat]]


@pytest.mark.parametrize("hint", [AnyJob, JobOf[dict], Maybe[AnyJob], "AnyJob"], ids=str)
async def test_parameter_receives_the_job(hint):
    client = awa.AsyncClient()

    @client.task
    async def greet(running: hint, name: str):
        return running.kind, name

    assert (await run_job(client, greet.draft("ada"))).returned == ("greet", "ada")


@pytest.mark.parametrize("hint", [CatJob, JobOf[Cat], "CatJob"], ids=str)
async def test_only_parameter_names_the_argument_class(hint):
    client = awa.AsyncClient()

    @client.task
    async def feed(job: hint):
        return job.args

    assert (await run_job(client, Cat("tom"))).returned == Cat("tom")


async def test_alias_may_name_a_class_that_is_defined_after_the_task():
    client = awa.AsyncClient()
    type Days = list[Day]

    @client.task
    async def first(days: Days):
        return days[0]

    @dataclass
    class Day:
        value: date

    assert (await run_job(client, first.draft([Day(date.min)]))).returned == Day(date.min)


@pytest.mark.parametrize("hint", [Tx, "Tx"], ids=repr)
async def test_step_receives_its_transaction(client, hint):
    async def echo(tx: hint, number: int) -> int:
        await tx.execute("SELECT 1")
        return number

    @client.workflow
    async def flow():
        return await awa.step(echo, 7)

    await flow.enqueue()
    assert [ran.returned for ran in await drain(client)] == [7]


@pytest.mark.parametrize("hint", PETS, ids=str)
async def test_step_and_child_keep_the_member_of_a_union(client, hint):
    @client.task
    async def adopt() -> hint:
        return Dog("rex")

    async def find() -> hint:
        return Dog("rex")

    @client.workflow
    async def flow():
        return [await awa.step(find), await adopt.run()]

    await flow.enqueue()
    assert (await drain(client))[-1].returned == [Dog("rex"), Dog("rex")]


@pytest.mark.parametrize("hint", PETS, ids=str)
async def test_signal_is_never_read_as_another_member_of_a_union(client, hint):
    @client.workflow
    async def flow():
        return await awa.receive("pet", hint)

    job = await flow.enqueue()
    await client.signal(job, "pet", {"name": "ambiguous"})
    await client.signal(job, "pet", Dog("rex"))
    assert (await drain(client))[-1].returned == Dog("rex")


@pytest.mark.parametrize(
    ("hint", "value"),
    [(Tree, {"a": {"b": date.min}}), (pydantic.JsonValue | awa.Snooze, {"a": [1]})],
    ids=["tree", "json"],
)
async def test_step_returns_a_recursive_type(hint, value):
    client = awa.AsyncClient()

    async def load() -> hint:
        return value

    @client.workflow
    async def flow():
        return await awa.step(load)

    assert (await run_job(client, flow.draft())).returned == value


def test_other_producers_learn_of_floats_for_their_unique_keys():
    client = awa.AsyncClient()

    @client.task
    async def scale(a: Ratio, b: Ratio | None, c: Maybe[float], d: Either[int, float]): ...

    assert args_form(client.tasks.need("scale"), is_utf8=True)["floats"] == ["a", "b", "c"]
