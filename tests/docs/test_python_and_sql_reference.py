"""The documentation covers options, filters, search words and the SQL interface."""

import inspect
import re
from datetime import UTC, datetime
from typing import Any

import pytest

import awa
from awa.core.query.fields import FIELDS
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search, search_words
from tests.conventions.walk import SOURCE
from tests.docs.pages import spans, text_of

TASKS = "docs/reference/api/tasks.md"
CLIENT = "docs/reference/api/client.md"
SQL = "docs/reference/sql.md"
SEARCH = "docs/reference/search.md"
OPERATIONS = "docs/reference/operations.md"


def test_options_of_jobs_and_tasks_are_documented() -> None:
    names = {*awa.JobOptions.__annotations__, *awa.TaskOptions.__annotations__}
    assert names - spans(TASKS) == set()


def test_parameters_of_the_client_are_documented() -> None:
    assert inspect.signature(awa.AsyncClient).parameters.keys() - spans(CLIENT) == set()


@pytest.mark.lanes
async def test_install_guide_has_the_size_of_the_schema(conn: Any) -> None:
    cursor = await conn.execute(
        "SELECT (SELECT count(*) FROM pg_tables WHERE schemaname = 'awa'),"
        " (SELECT count(*) FROM pg_views WHERE schemaname = 'awa'),"
        " (SELECT count(*) FROM pg_proc WHERE pronamespace = 'awa'::regnamespace)"
    )
    stated = re.findall(r"(\d+)\s(?:tables|views|functions)", text_of("docs/guide/install.md"))
    assert tuple(map(int, stated)) == pytest.approx(await cursor.fetchone(), rel=0.05)


def test_all_filter_fields_are_documented_with_their_cost() -> None:
    rows = re.findall(r"^\| `.* \| (`.*) \| (index|scan).* \|$", text_of(SEARCH), re.M)
    documented = {name: cost for names, cost in rows for name in re.findall(r"`(\w+)`", names)}
    assert set(documented) == set(JobFilter.model_fields)
    assert {n: c for n, c in documented.items() if c != FIELDS[n].cost} == {}


def test_all_search_words_are_documented_with_their_fields() -> None:
    words, fields = set(), set()
    for left, right in re.findall(r"^\| (`.*) \| (`.*) \| .* \|$", text_of(SEARCH), re.M):
        fields |= set(re.findall(r"`(\w+)`", right))
        for example in re.findall(r"`([^`]+)`", left):
            search.parse(example, now=datetime.now(UTC))
            words.add(example.partition(":")[0])
    assert words >= {word.name for word in search_words.WORDS}
    assert fields == set(JobFilter.model_fields)


def test_all_item_reasons_are_documented() -> None:
    sources = "\n".join(
        (SOURCE / name).read_text()
        for name in (
            "core/schema/functions/lanes/explain_not_waiting.sql",
            "batch/run/chunk.sql",
        )
    )
    reasons = set(re.findall(r"THEN '(\w+)'|ELSE '(\w+)' END|id, '(\w+)', NULL", sources))
    outcomes = {"locked", "processed", "skipped", "errored"}
    given = {name for names in reasons for name in names if name} - outcomes
    assert given
    assert given | {"noop", "changed", "failed"} <= spans(OPERATIONS)


async def test_columns_of_the_jobs_view_are_documented(conn: Any) -> None:
    cursor = await conn.execute("SELECT * FROM awa.waiting_jobs LIMIT 0")
    columns = {column.name for column in cursor.description}
    assert columns - spans(SQL) == set()


async def test_documented_sql_objects_exist(conn: Any) -> None:
    cursor = await conn.execute(
        "SELECT proname FROM pg_proc WHERE pronamespace = 'awa'::regnamespace"
        " UNION SELECT relname FROM pg_class WHERE relnamespace = 'awa'::regnamespace"
    )
    existing = {name for (name,) in await cursor.fetchall()}
    assert set(re.findall(r"\bawa\.(\w+)", text_of(SQL))) - existing == set()


async def test_parameters_of_sql_functions_are_documented(conn: Any) -> None:
    page = text_of(SQL)
    cursor = await conn.execute(
        "SELECT proname, proargnames FROM pg_proc WHERE pronamespace = 'awa'::regnamespace"
        " AND proname IN ('enqueue', 'submit_batch_operation')"
    )
    for name, parameters in await cursor.fetchall():
        assert f"awa.{name}({', '.join(parameters)})" in page
