"""Models like the responses of API clients are refused with advice that works."""

from typing import Literal, TypeVar

import pytest
from pydantic import BaseModel

import awa
from awa.testing import drain

T = TypeVar("T")
ADVICE = 'model_dump(mode="json")'


class Summary(BaseModel):
    text: str


class Reply(BaseModel):
    reason: Literal["stop"]


class StreamedReply(Reply):
    pass


class Parsed[T](BaseModel):
    parsed: T | None = None


class AnyModel(BaseModel):
    parsed: BaseModel | None = None
    reason: Literal["stop"] = "stop"


SUMMARY = Summary(text="short")
RESPONSES = {
    "generic": (Parsed[Summary], Parsed(parsed=SUMMARY)),
    "subclass": (Reply, StreamedReply(reason="stop")),
    "unknown literal": (Reply, Reply.model_construct(reason="new")),
    "any model": (AnyModel, AnyModel(parsed=SUMMARY)),
    "any model in a list": (list[AnyModel], [AnyModel(parsed=SUMMARY, reason="stop")]),
}


async def run_workflow(client, path, hint, value):
    calls = []

    async def ask() -> hint:
        calls.append(path)
        return value

    child = client.task(ask)

    @client.workflow(max_attempts=1)
    async def flow():
        await (child.run() if path == "child" else awa.step(ask))

    job = await flow.enqueue()
    await drain(client)
    assert calls == [path]
    return await client.get_job(job.id)


@pytest.mark.parametrize(
    ("name", "path"),
    [(name, "step") for name in RESPONSES]
    + [(name, "child") for name in ("generic", "subclass", "unknown literal")],
)
async def test_unrestorable_result_recommends_model_dump(client, name, path):
    job = await run_workflow(client, path, *RESPONSES[name])
    assert job.state == "failed"
    error = job.errors[-1]["error"]
    assert ADVICE in error
    assert "AttributeError" not in error
    assert "annotate" not in error


@pytest.mark.parametrize("path", ["step", "child"])
async def test_dumped_result_completes_the_workflow(client, path):
    dumped = RESPONSES["unknown literal"][1].model_dump(mode="json")
    assert (await run_workflow(client, path, dict, dumped)).state == "completed"


async def test_changed_result_of_a_child_needs_a_retry(client):
    job = await run_workflow(client, "child", *RESPONSES["subclass"])
    assert "runs that child again" in job.errors[-1]["error"]


@pytest.mark.parametrize("name", ["subclass", "unknown literal", "any model"])
async def test_unrestorable_argument_recommends_model_dump(client, name):
    hint, value = RESPONSES[name]

    @client.task
    async def save(response: hint): ...

    with pytest.raises(awa.ValidationError) as error:
        await save.enqueue(value)
    assert ADVICE in str(error.value)


@pytest.mark.parametrize("fields", [{"parsed": SUMMARY, "reason": "new"}, {"parsed": SUMMARY}])
async def test_unrestorable_argument_object_recommends_model_dump(client, fields):
    with pytest.raises(awa.ValidationError, match="model_dump"):
        await client.insert(AnyModel.model_construct(**fields))


async def test_signal_with_any_model_recommends_model_dump(client):
    @client.workflow
    async def flow():
        await awa.receive("go", AnyModel)

    with pytest.raises(awa.ValidationError, match=r"at parsed.*model_dump"):
        await client.signal(await flow.enqueue(), "go", RESPONSES["any model"][1])


async def test_skipped_signal_with_an_unknown_literal_recommends_model_dump(client, caplog):
    @client.workflow
    async def flow():
        await awa.receive("go", Reply)

    await client.signal(await flow.enqueue(), "go", RESPONSES["unknown literal"][1])
    await drain(client)
    assert ADVICE in caplog.text
