"""The private attributes of a model are the same in every replay."""

from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, PrivateAttr

import awa
from awa.testing import drain


class Quote(BaseModel):
    amount: int
    _rate: int = 1
    _id: UUID = PrivateAttr(default_factory=uuid4)
    _notes: list[str] = PrivateAttr(default_factory=list)
    _connection: object = PrivateAttr(default_factory=object)


def revise(quote: Quote) -> None:
    quote._rate, quote._connection = 7, object()
    quote._notes.append("revised")


def quoted() -> list[Quote]:
    revise(quote := Quote(amount=5))
    return [quote]


@pytest.mark.parametrize("source", ["step", "child", "argument", "signal"])
async def test_private_attributes_are_the_same_in_every_replay(client, source):
    seen = set()
    child = client.task(quoted)

    @client.workflow
    async def flow(quote: Quote):
        if source == "signal":
            quote = await awa.receive("quote", Quote)
        if source in ("step", "child"):
            (quote,) = await (awa.step(quoted) if source == "step" else child.run())
        else:
            await awa.step(revise, quote)
        assert type(quote._connection) is object
        seen.add((quote._id, quote._rate, *quote._notes))
        await awa.step(abs, 1)
        await awa.step(abs, 2)

    job = await flow.enqueue(Quote(amount=5))
    await client.signal(job, "quote", Quote(amount=5))
    await drain(client, reraise=True)
    assert (await client.get_job(job.id)).state == "completed"
    assert [values[1:] for values in seen] == [(7, "revised")]
