"""JSON empties a field that is annotated as `BaseModel`, so a child can't return such a field."""

import re
from dataclasses import dataclass
from typing import Any, TypedDict
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field

from awa.testing import drain
from awa.workflows.running.continuation import ResultClasses


class Invoice(BaseModel):
    total: int


class PaidInvoice(Invoice):
    pass


class Answer(BaseModel):
    text: str
    parsed: BaseModel | None = None
    invoice: Invoice | None = None
    extra: Any = None
    id: UUID = Field(default_factory=uuid4)


class LateAnswer(Answer):
    pass


@dataclass
class Answers:
    text: str
    parsed: list[BaseModel]


class AnswerDict(TypedDict):
    text: Any
    parsed: BaseModel


INVOICE = Invoice(total=3)
ANSWER = Answer(text="ok", parsed=INVOICE)
# The annotation, the result, how to read its text, and the classes that 0.10.0 has stored for it.
SHAPES = {
    "model": (Answer, ANSWER, lambda got: got.text, "Answer Invoice UUID (changed) parsed"),
    "union": (int | Answer, ANSWER, lambda got: got.text, "Answer Invoice UUID (changed) parsed"),
    "nested": (
        dict[str, list[Answer]],
        {"é. x": [ANSWER, ANSWER]},
        lambda got: got["é. x"][1].text,
        r"dict Answer Invoice UUID (changed) \xe9. x.0.parsed",
    ),
    "dataclass": (
        Answers,
        Answers("ok", [INVOICE]),
        lambda got: got.text,
        "Answers Invoice (changed) parsed.0",
    ),
    "TypedDict": (
        AnswerDict,
        {"text": "ok", "parsed": INVOICE},
        lambda got: got["text"],
        "dict Invoice (changed) parsed",
    ),
}


async def run_workflow(client, hint, value, use=lambda got: None):
    @client.task
    async def ask() -> hint:
        return value

    @client.workflow(max_attempts=1)
    async def flow():
        await ask.run()
        return use(await ask.run())

    job = await flow.enqueue()
    await drain(client)
    return await client.get_job(job.id)


def store_classes(monkeypatch, classes):
    monkeypatch.setattr(ResultClasses, "of", lambda *args: ResultClasses(classes))


@pytest.mark.parametrize("shape", SHAPES)
async def test_emptied_field_fails_the_workflow(client, shape):
    hint, value, text_of, _ = SHAPES[shape]
    job = await run_workflow(client, hint, value, text_of)
    assert re.search(r"would change in JSON \(at .*parsed", job.errors[-1]["error"])


@pytest.mark.parametrize("stored_by", ["1.2.0", "0.10.0"])
@pytest.mark.parametrize("shape", SHAPES)
async def test_result_that_an_earlier_release_has_stored_arrives(
    client, monkeypatch, shape, stored_by
):
    hint, value, text_of, classes = SHAPES[shape]
    store_classes(monkeypatch, classes if stored_by == "0.10.0" else None)
    assert await client.result(await run_workflow(client, hint, value, text_of)) == "ok"


async def test_field_without_a_model_arrives(client):
    assert (await run_workflow(client, Answer, Answer(text="ok"))).state == "completed"


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Answer, Answer(text="ok", parsed=INVOICE, invoice=PaidInvoice(total=3))),
        (Answer, LateAnswer(text="ok", parsed=INVOICE)),
        (BaseModel, INVOICE),
        (list[BaseModel], [INVOICE]),
    ],
    ids=["another field", "subclass", "whole result", "all items"],
)
async def test_other_losses_fail_the_workflow(client, hint, value):
    job = await run_workflow(client, hint, value)
    assert "would change in JSON" in job.errors[-1]["error"]


async def test_subclass_that_an_older_worker_has_stored_fails_the_workflow(client, monkeypatch):
    store_classes(monkeypatch, "LateAnswer Invoice UUID (changed) parsed")
    job = await run_workflow(client, Answer, LateAnswer(text="ok", parsed=INVOICE))
    assert "would change in JSON" in job.errors[-1]["error"]
