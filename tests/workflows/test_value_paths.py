"""A value arrives alike as an argument, as the result of a job, step or child, and as a signal."""

from dataclasses import dataclass
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, Field, SecretStr, field_validator
from pydantic_core import to_jsonable_python

import awa
from awa.testing import drain, run_job
from tests.fixtures import values
from tests.fixtures.values import NESTINGS, RESULTS, TABLE, Box, Contact, Lead, described


def expected_of(row):
    return row.value if row.arrives is None else row.arrives


@pytest.mark.parametrize("nesting", NESTINGS)
@pytest.mark.parametrize("name", TABLE)
async def test_value_arrives_alike_on_every_path(offline, name, nesting):
    row, (annotate, nest) = TABLE[name], NESTINGS[nesting]
    hint, value, expected = annotate(row.hint), nest(row.value), described(nest(expected_of(row)))
    values.calls_without_region.clear()

    async def produce() -> hint:
        return value

    child = offline.task(produce)

    @offline.workflow
    async def flow(argument: hint):
        assert described(argument) == expected
        assert described(await awa.step(produce)) == expected
        assert described(await child.run()) == expected
        assert described(await awa.receive("go", hint)) == expected
        return value

    ran = await run_job(offline, flow.draft(value), children={child: value}, signals={"go": value})
    assert (ran.outcome, values.calls_without_region) == ("completed", [])


@pytest.mark.parametrize("options", [{}, {"executor": "process"}], ids=["thread", "process"])
async def test_values_arrive_through_the_database(client, options):
    child = client.task(max_attempts=1, **options)(values.everything)

    @client.workflow(max_attempts=1)
    async def flow(argument: values.Everything):
        results = [await awa.step(values.everything), await child.run()]
        for arrived in (argument, *results, await awa.receive("go", values.Everything)):
            for row, value in zip(values.COMBINED, arrived, strict=True):
                assert described(value) == described(expected_of(row))
        return argument

    job = await flow.enqueue(values.everything())
    await client.signal(job, "go", values.everything())
    await client.start(["default"])
    stored = to_jsonable_python([expected_of(row) for row in values.COMBINED])
    assert await client.result(job, timeout=60) == stored


@pytest.mark.parametrize(
    "name", [name for name in TABLE if isinstance(TABLE[name].value, BaseModel)]
)
async def test_model_arrives_in_an_argument_object(offline, name):
    row, seen = TABLE[name], []
    values.calls_without_region.clear()

    class Arguments(BaseModel):
        content: row.hint

    offline.task(Arguments)(lambda job: seen.append(described(job.args.content)))
    await run_job(offline, Arguments(content=row.value))
    assert (seen, values.calls_without_region) == ([described(row.value)], [])


@pytest.mark.parametrize("name", ["partial model", "default factories", "subclass of datetime"])
@pytest.mark.parametrize("hint", [dict, dict[str, Box[Any]]])
async def test_result_keeps_its_class_under_any(offline, name, hint):
    row = TABLE[name]
    value, expected = {"a": Box(row.value)}, described({"a": Box(expected_of(row))})

    async def produce() -> hint:
        return value

    child = offline.task(produce)

    @offline.workflow
    async def flow():
        assert described([await awa.step(produce), await child.run()]) == [expected] * 2

    assert (await run_job(offline, flow, children={child: value})).outcome == "completed"


async def test_step_passes_a_partial_model_in_its_arguments_and_its_error(offline):
    async def decline(contacts):
        contacts.append(Contact(name="Ada"))
        raise awa.TerminalError(Contact(name="Bo"))

    @offline.workflow
    async def flow():
        contacts = []
        with pytest.raises(awa.TerminalError) as declined:
            await awa.step(decline, contacts)
        assert described([*contacts, *declined.value.args]) == expected

    expected = described([Contact(name="Ada"), Contact(name="Bo")])
    assert (await run_job(offline, flow)).outcome == "completed"


async def test_partial_model_from_plain_json_keeps_its_computed_default(offline):
    async def load() -> Lead:
        return {"name": "Ada"}

    @offline.workflow
    async def flow():
        seen.append(described([await awa.step(load), await awa.receive("go", Lead)]))
        await awa.step(abs, 1)

    seen = []
    await run_job(offline, flow, signals={"go": {}})
    assert seen[0] == seen[1]


async def arrival(client, path, hint, value):
    async def produce() -> hint:
        return value

    child, seen = client.task(produce), []
    calls = {
        "step": lambda: awa.step(produce),
        "child": child.run,
        "signal": lambda: awa.receive("go", hint),
    }

    @client.workflow
    async def flow():
        seen.append(await calls[path]())

    job = await flow.enqueue()
    if path == "signal":
        await client.signal(job, "go", value)
    await drain(client)
    await client.result(job, 0)
    return seen[-1]


@pytest.mark.parametrize("path", ["step", "child", "signal"])
@pytest.mark.parametrize("nesting", ["alone", "all"])
@pytest.mark.parametrize("name", RESULTS)
async def test_computed_value_arrives_in_a_workflow(client, name, nesting, path):
    row, (annotate, nest) = RESULTS[name], NESTINGS[nesting]
    arrived = await arrival(client, path, annotate(row.hint), nest(row.value))
    assert described(arrived) == described(nest(expected_of(row)))


async def test_signal_keeps_a_computed_field_for_another_type(client):
    arrived = await arrival(client, "signal", dict[str, int], values.Square(side=2))
    assert arrived == {"side": 2, "squareMeters": 4}


@pytest.mark.parametrize("path", ["argument", "step", "child", "signal"])
async def test_table_model_with_an_unconverted_field_is_refused(client, path):
    @client.task
    async def save(record: values.Record): ...

    record = values.Record(key=UUID(int=7))

    async def send():
        if path == "argument":
            return await run_job(client, save.draft(record))
        return await arrival(client, path, values.Record, record)

    with pytest.raises(awa.AwaError, match="key"):
        await send()


async def test_argument_objects_in_bulk_leave_out_their_own_computed_fields(client):
    class Survey(BaseModel):
        squares: list[values.Square]

    surveys, seen = [Survey(squares=[values.Square(side=2)] * n) for n in range(3)], []
    client.task(Survey)(lambda job: seen.append(len(job.args.squares)))
    await client.insert_many(surveys)
    await drain(client)
    assert sorted(seen) == [0, 1, 2]


class Envelope(BaseModel):
    content: Any


@pytest.mark.parametrize("kind", [Envelope, Box])
async def test_unstorable_argument_names_its_field(client, kind):
    @client.task
    async def send(letter: kind): ...

    with pytest.raises(awa.ValidationError, match=r"\(at letter.content.1\)"):
        await send.enqueue(kind(content=[1, object()]))
    with pytest.raises(awa.ValidationError, match=r"\(at content.1\)"):
        await client.insert(kind(content=[1, object()]))


class Session(BaseModel):
    token: SecretStr = Field(default_factory=lambda: SecretStr("hunter2"))


class Checked(BaseModel):
    number: int = 1
    card: str

    @field_validator("card")
    @classmethod
    def look_up(cls, card):
        raise KeyError(card)


@dataclass
class Login:
    password: SecretStr


@pytest.mark.parametrize("path", ["step", "step with attempts", "child"])
@pytest.mark.parametrize(
    ("hint", "value", "place"),
    [
        (list[Checked], [Checked.model_construct(card="hunter2")], "0.card"),
        (Contact, Contact.model_construct(name=None), "name"),
        (tuple[Contact, Login], (Contact(), Login(SecretStr("hunter2"))), "1.password"),
        (dict, {"a": 1, "b": [Box(object())]}, "b.0.content"),
        (Session, Session(), "token"),
        (Box[bytes], Box(b"\xff"), "content"),
        (Any, {"ratio": float("nan")}, "ratio"),
    ],
)
async def test_unstorable_result_names_its_field_and_runs_once(client, path, hint, value, place):
    calls = []

    async def charge() -> hint:
        calls.append(path)
        return value

    child = client.task(max_attempts=2, backoff=0)(charge)
    step = awa.step if path == "step" else awa.step.options(max_attempts=2)

    @client.workflow(max_attempts=2, backoff=0)
    async def flow():
        await (child.run() if path == "child" else step(charge))

    job = await flow.enqueue()
    await drain(client)
    job = await client.get_job(job.id)
    error = job.errors[-1]["error"]
    assert (job.state, calls) == ("failed", [path])
    assert f"(at {place})" in error or f" {place}: " in error
    assert "hunter2" not in error
