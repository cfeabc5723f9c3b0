"""A child's result arrives although JSON has emptied a field that is annotated as `BaseModel`."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel, Field
from typing_extensions import TypedDict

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


@pytest.mark.parametrize("stored_by", ["this version", "0.10.0"])
@pytest.mark.parametrize("shape", SHAPES)
async def test_result_arrives_with_one_warning(client, caplog, monkeypatch, shape, stored_by):
    hint, value, text_of, classes = SHAPES[shape]
    if stored_by == "0.10.0":
        store_classes(monkeypatch, classes)
    assert await client.result(await run_workflow(client, hint, value, text_of)) == "ok"
    (warning,) = [message for message in caplog.messages if "BaseModel" in message]
    assert "field parsed " in warning


async def test_field_without_a_model_causes_no_warning(client, caplog):
    assert (await run_workflow(client, Answer, Answer(text="ok"))).state == "completed"
    assert "BaseModel" not in caplog.text


async def test_other_fields_keep_their_classes_and_zones(client):
    moment = datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Rome"))
    value = Answer(text="ok", parsed=INVOICE, extra=moment)
    job = await run_workflow(client, Answer, value, lambda got: got.extra.tzinfo.key)
    assert await client.result(job) == "Europe/Rome"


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
