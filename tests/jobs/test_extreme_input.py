"""Deep nesting, exponents and huge counts neither break other jobs nor get past a limit."""

import csv
import json

import psycopg
import pytest

from awa.callbacks.service import check_payload
from awa.core.errors import ValidationError
from awa.core.json import dumps, size_in_jsonb
from awa.core.options import check_metadata, merge_metadata
from awa.core.query.redaction.masking import CUT, MASKED
from awa.jobs.cli import enqueue
from tests.fixtures.api import TOKENS

DEPTHS = [200, 252, 253, 254, 255, 300, 600, 900, 980, 1100, 5000]


async def add_deep_jobs(conn):
    texts = [
        '{"a":1,"tags":' + "[" * depth + '{"password":"hunter2-hunter2"}' + "]" * depth + "}"
        for depth in DEPTHS
    ]
    for text in [*texts, '{"n":1}']:
        await conn.execute("SELECT awa.enqueue('hook', %s::json, tags => '{a}')", [text])
    return [*texts, '{"n":1}']


@pytest.mark.parametrize("form", ["ndjson", "csv"])
async def test_deep_arguments_are_hidden_or_whole_in_an_export(form, conn, new_api):
    texts = await add_deep_jobs(conn)
    admin = new_api(tokens=TOKENS, token="admin")
    hidden = (await admin.get(f"/api/jobs/export.{form}")).text
    whole = (await admin.get(f"/api/jobs/export.{form}", params={"reveal": True})).text
    if form == "csv":
        assert [row["args"] for row in csv.DictReader(whole.splitlines())] == texts
        jobs = list(csv.DictReader(hidden.splitlines()))
    else:
        assert all(text in line for text, line in zip(texts, whole.splitlines(), strict=True))
        jobs = list(map(json.loads, hidden.splitlines()))
    assert "hunter2" not in hidden
    assert [CUT in str(job["args"]) or job["args"] == MASKED for job in jobs] == [
        *(True for _ in DEPTHS),
        False,
    ]


async def test_sql_limits_the_ordering_key_as_python_does(conn):
    for statement in (
        "SELECT awa.enqueue('k', ordering_key => %s)",
        "SELECT awa.enqueue('k', ordering_key => %s, concurrency_key => 'c')",
        (
            "SELECT awa.enqueue_many(ARRAY['{}', '{}']::json[], jsonb_build_array("
            "jsonb_build_object('kind', 'k'), "
            "jsonb_build_object('kind', 'k', 'ordering_key', %s::text)))"
        ),
    ):
        await conn.execute(statement, ["é" * 200])
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="ordering key"):
            await conn.execute(statement, ["é" * 201])


def test_repeat_is_limited_by_the_jobs_that_it_adds(awa, rows, tmp_path, monkeypatch):
    monkeypatch.setattr(enqueue, "REPEATED_MAX_JOBS", 5)
    (path := tmp_path / "jobs").write_text('{"kind": "a"}\n' * 6)
    assert "--repeat 5" in awa("enqueue", "--kind", "a", "--repeat", str(10**30)).err
    assert "--repeat 1" in awa("enqueue", "--file", str(path), "--repeat", "2").err
    assert awa("enqueue", "--file", str(path)).code == 0
    assert rows("SELECT count(*) FROM awa.jobs") == [(6,)]


def test_numbers_count_with_the_digits_that_jsonb_gives_them(rows):
    text = dumps([1e308, -1.25e22, 5e-324, 1.5e-7, 0.1, 17, ":1e308", '\\",1e9'])
    ((stored,),) = rows(f"SELECT replace('{text.decode()}'::jsonb::text, ', ', ',')")
    assert size_in_jsonb(text) == len(stored)


@pytest.mark.parametrize("number", [1e308, 1e-308])
@pytest.mark.parametrize("check", [check_metadata, check_payload, lambda m: merge_metadata({}, m)])
def test_exponents_do_not_get_past_the_limit(check, number):
    check({"n": [number] * 3000, "text": [f":{number}"] * 4000})
    with pytest.raises(ValidationError, match="at most 1048576"):
        check({"n": [number] * 4000})
