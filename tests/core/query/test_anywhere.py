"""The filter `anywhere` finds a value as a whole word in any part of a job."""

import base64
import json
import pickle

import pytest

from awa.batch.preview.preview import preview
from awa.core.errors import Forbidden
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import NO_MASK, masking
from awa.core.query.sql import compile_filter
from tests.batch.kit import new_runner, operate, value

ADA = "ada@example.org"


def body(data):
    return {"secret_body": base64.b64encode(data).decode()}


DOCUMENTS = [
    (ADA, {"to": [{"cc": ADA}]}, True),
    (ADA, {"text": "Write to\nAda@Example.org."}, True),
    (ADA, {ADA: 1}, True),
    (ADA, {"text": f"page\0{ADA}"}, True),
    (ADA, body(pickle.dumps([ADA])), True),
    (ADA, {"secret_canvas": json.dumps({"chain": [{"args": [f"é\n{ADA}"]}]})}, True),
    (ADA, {"to": ["nada@example.org", "mary-ada@example.org", "ada@example.org.uk"]}, False),
    (ADA, {"to": "ada@exampleXorg"}, False),
    (ADA, {"to": "o'ada@example.org"}, False),
    (ADA, {"body": json.dumps({"text": f"hi\n{ADA}"})}, True),
    (ADA, {"url": "https://shop.example/?to=ada%40example.org"}, True),
    ("17", {"at": ["2026-12-17", "12:17:00", "17/12/2026"]}, False),
    ("17", {"customer": 17}, True),
    ("17", {"customer": 17.0}, True),
    ("17", {"order": "A-17"}, True),
    ("17", {"ids": [170, 117, 17.5, -17, "1.17"]}, False),
    ("Zoë", {"name": "Zoë"}, True),
    ("Zoë", {"body": json.dumps({"name": "Zoë"})}, True),
    ('a "b" (c\\d)', {"name": 'so a "b" (c\\d)'}, True),
    ("user", {"user": 1, "order": {"user": 2}}, False),
    ("17", {"totals": {"17": 5}}, True),
    ("%", {"name": "all"}, False),
]


async def test_values_are_found_as_whole_words(conn):
    ask = "SELECT awa.json_mentions(%s::json, ARRAY[%s])"
    found = [
        (*case[:2], await value(conn, ask, json.dumps(case[1]), case[0])) for case in DOCUMENTS
    ]
    assert found == DOCUMENTS


async def test_an_erasure_finds_arguments_results_and_errors(conn, pool, world):
    trace = 'Traceback:\n  File "shop.py", line 1815, in send\n    wait(1815)\nOSError: {}'
    await world.enqueue(queue="result")
    (completed,) = await world.claim(queue="result")
    await world.finish([completed], "completed")
    await world.fetch(
        "SELECT awa.store_results(ARRAY[%s], ARRAY['[1815]'::json])", completed.job_id
    )
    for queue, error in {"error": "no customer 1815", "other": "gone"}.items():
        await world.enqueue(queue=queue)
        stored = {"error": "wrapped", "kind": "OSError", "traceback": trace.format(error)}
        await world.finish(await world.claim(queue=queue), "failed", error=stored)
    await world.enqueue(queue="args", args_json='{"a": {"b": 1815}}')
    done = await operate(conn, await new_runner(conn, pool), "erase", {}, {"anywhere": "1815"})
    assert (done["processed"], done["filter"]) == (3, {"anywhere": "(erased)"})
    assert await value(conn, "SELECT array_agg(queue) FROM awa.jobs") == ["other"]


@pytest.mark.parametrize(("name", "longer"), [(ADA, f"n{ADA}"), ("acme", "acme-eu")])
async def test_an_erasure_finds_tags_context_and_metadata(conn, pool, world, name, longer):
    for queue, text in {"erased": name, "kept": longer}.items():
        await world.enqueue(queue=queue, tags=["new", f"user:{text}"])
        await world.enqueue(queue=queue, metadata={"_awa_context": {"user": text}})
        await world.enqueue(queue=queue, metadata={"import": {"by": [text]}})
    assert (await preview(conn, "erase", {"anywhere": name}, {}))["total_matched"] == 3
    done = await operate(conn, await new_runner(conn, pool), "erase", {}, {"anywhere": name})
    assert (done["processed"], done["remains"]) == (3, {})
    assert await value(conn, "SELECT array_agg(queue) FROM awa.jobs") == ["kept"] * 3


async def test_the_metadata_of_awa_itself_is_not_searched(conn, world):
    await world.enqueue(metadata={"_awa_enqueued_by": 1815})
    assert (await preview(conn, "erase", {"anywhere": "1815"}, {}))["total_matched"] == 0


def test_only_admins_may_use_it_even_if_nothing_is_hidden():
    given = JobFilter.parse({"anywhere": ADA})
    with masking(NO_MASK, searchable=True):
        assert compile_filter(given).params == {"f_anywhere": ADA}
    with masking(NO_MASK, searchable=False), pytest.raises(Forbidden):
        compile_filter(given)
