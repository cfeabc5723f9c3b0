"""A value of a subclass is stored like a value of its base class."""

from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import pytest

import awa
from awa.core.tasks.prepare import prepare
from awa.testing import drain, run_job

FOR_ORJSON = [
    *[(datetime, (2030, 1, 2, 3, 4, 5, 6, UTC)), (date, (2030, 1, 2)), (time, (3, 4))],
    *[(UUID, ("0" * 32,)), (float, (1.5,)), (int, (7,)), (str, ("a",))],
    *[(list, ([1],)), (tuple, ([1],)), (dict, ({"a": 1},))],
]
OTHERS = [(timedelta, (2,)), (Decimal, ("1.10",)), (bytes, (b"a",)), (set, ([1],))]


def sub(base):
    return type("Own", (base,), {})


def stored(hint, value):
    def echo(given: hint): ...

    return prepare(awa.AsyncClient().task(echo).draft(value), {})


@pytest.mark.parametrize(("base", "parts"), FOR_ORJSON + OTHERS)
def test_argument_of_a_function_is_stored_as_its_base_class(base, parts):
    hint = base[int] if base in (set, tuple) else base
    assert stored(hint, sub(base)(*parts)) == stored(hint, base(*parts))


@pytest.mark.parametrize(("base", "parts"), FOR_ORJSON)
def test_field_and_metadata_are_stored_as_their_base_class(base, parts):
    holder = make_dataclass("Holder", [("given", base)])
    own, plain = (
        prepare(awa.Draft(holder(value), metadata={key: value}), {})
        for key, value in ((sub(str)("a"), sub(base)(*parts)), ("a", base(*parts)))
    )
    assert own == plain


def test_subclass_that_is_more_than_its_base_class_is_refused():
    class Precise(datetime):
        __hash__ = datetime.__hash__

        def __eq__(self, other):
            return type(other) is Precise

    with pytest.raises(awa.ValidationError, match="instead of Precise"):
        stored(datetime, Precise(2030, 1, 2, tzinfo=UTC))


def test_number_of_a_subclass_must_be_finite():
    with pytest.raises(awa.ValidationError, match="nan"):
        prepare({"mean": sub(float)("nan")}, {"kind": "any"})


async def test_options_and_edits_take_subclasses(client):
    @client.task(timeout=sub(float)(60))
    async def note(number: float) -> float:
        return number

    at, seconds = sub(datetime)(2099, 1, 2, tzinfo=UTC), sub(float)(60)
    job = await note.options(run_at=at, expires=sub(datetime)(2100, 1, 1, tzinfo=UTC)).enqueue(1)
    await client.edit_job_args(job.id, set={"number": seconds})
    await drain(client, now=at)
    assert await client.result(job, seconds) == 60


async def test_step_without_an_annotation_may_return_a_subclass():
    client = awa.AsyncClient()

    @client.workflow
    async def flow() -> int:
        return (await awa.step(lambda: sub(UUID)(int=7))).int

    assert (await run_job(client, flow)).returned == 7
