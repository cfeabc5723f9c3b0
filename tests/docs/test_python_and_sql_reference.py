"""The documentation covers the public Python names, the metrics and the SQL functions."""

import importlib
import inspect
import pkgutil
import re
from datetime import UTC, datetime
from typing import Any

import pytest

import awa
from awa.apps.maintenance.maintenance import duties
from awa.core.job import JOB_COLUMNS
from awa.core.metrics import registry
from awa.core.query import search, search_words
from awa.core.query.filter import JobFilter
from awa.core.query.sql import CONDITIONS
from awa.core.settings import Settings
from tests.docs.pages import spans, text_of
from tests.house.walk import SOURCE

PYTHON = "docs/reference/python.md"
SQL = "docs/reference/sql.md"
SEARCH = "docs/reference/search.md"
EVENTS = "docs/reference/events.md"
OPERATIONS = "docs/explain/batch-operations.md"


def test_all_metrics_are_documented() -> None:
    documented = set(re.findall(r"^\| `(awa_\w+)` \| (\w+) \|", text_of(EVENTS), re.M))
    names = {name for name, _ in documented}
    for module in pkgutil.walk_packages(awa.__path__, "awa."):
        if module.name.endswith(".metrics"):
            importlib.import_module(module.name)
    metrics = {
        family.name + ("_total" if family.type == "counter" else "")
        for family in registry.collect()
        if family.name.startswith("awa_")  # examples in the guides register their own
    }
    assert metrics
    assert metrics == names


def test_all_maintenance_duties_are_documented() -> None:
    assert {duty.name for duty in duties(Settings())} - spans(EVENTS) == set()


def test_all_public_names_are_documented() -> None:
    named = set(re.findall(r"\w+", " ".join(spans(PYTHON))))
    assert sorted(set(awa.__all__) - named) == []


@pytest.mark.parametrize("kind", [awa.AsyncClient, awa.Client, awa.Transaction, awa.Job])
def test_all_methods_are_documented(kind: type[object]) -> None:
    named = set(re.findall(r"\w+", " ".join(spans(PYTHON))))
    internal = {"node_factory", "connect_listener"}
    public = {name for name in dir(kind) if not name.startswith("_")} - internal
    # The columns of a job are documented with the view awa.jobs.
    columns = set(JOB_COLUMNS) if kind is awa.Job else set()
    assert sorted(public - named - columns) == []


def test_job_options_and_parameters_are_documented() -> None:
    page = text_of(PYTHON)
    options = set(awa.JobOptions.__annotations__)
    parameters = {
        name
        for method in (
            "__init__",
            "start",
            "shutdown",
            "submit_batch_operation",
            "list_jobs",
            "task",
        )
        for name in inspect.signature(getattr(awa.AsyncClient, method)).parameters
    } - {"self"}
    assert [n for n in sorted(options | parameters) if not re.search(rf"\b{n}\b", page)] == []


def test_all_filter_fields_are_documented_with_their_cost() -> None:
    page = text_of(OPERATIONS)
    rows = re.findall(r"^\| (`.*?) \| .* \| (index|scan).* \|$", page, re.M)
    documented = {name: cost for names, cost in rows for name in re.findall(r"`(\w+)`", names)}
    assert set(documented) == set(JobFilter.model_fields)
    assert {n: c for n, c in documented.items() if c != CONDITIONS[n].cost} == {}


def test_all_search_words_are_documented_with_their_fields() -> None:
    rows = re.findall(r"^\| `(-?\w+)` \| (.*?) \| .* \| (.*?) \|$", text_of(SEARCH), re.M)
    documented = {word: re.findall(r"`(\w+)`", fields) for word, _, fields in rows}
    assert list(documented) == [word.name for word in search_words.WORDS]
    assert {field for fields in documented.values() for field in fields} == set(
        JobFilter.model_fields
    )
    for _, examples, _ in rows:
        for example in re.findall(r"`([^`]+)`", examples):
            search.parse(example, now=datetime.now(UTC))


def test_all_item_reasons_are_documented() -> None:
    sources = "\n".join(
        (SOURCE / name).read_text()
        for name in (
            "core/schema/functions/lanes/430_explain_not_waiting.sql",
            "batch/runner/queries.sql",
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


async def test_sql_functions_are_documented(conn: Any) -> None:
    statements = [path for path in SOURCE.rglob("*.sql") if not path.name[:3].isdigit()]
    doors = "\n".join(path.read_text() for path in statements)
    called = set(re.findall(r"\bawa\.(\w+)\(", doors))
    cursor = await conn.execute(
        "SELECT proname FROM pg_proc WHERE pronamespace = 'awa'::regnamespace"
    )
    functions = {name for (name,) in await cursor.fetchall()}
    documented = set(re.findall(r"awa\.(\w+)", text_of(SQL)))
    internal = {
        "open_attempts",
        "put_back",
        "amend_jobs",
        "reschedule_jobs",
        "retry_locked",
        "cancellation",
        "change_jobs",
        "is_as_ended",
        "check_waiting",
        "held_key",
        "holds_key_in",
        "positions_by_item",
        "notify_if_idle",
        "enqueue_and_wake",
        "args_contain",
        "lane_for",
        "pick_chunk",
        "picked_chunk",
        "account_chunk",
        "progress_of",
        "outside_lanes",
        "without_jobs",
        "cancel_many",
        "ranges_of",
        "completed_kept",
        "completed_sample",
        "sample_share",
        "slot_bytes",
        "closure_lengths",
        "activity_started",
        "activity_ended",
        "job_stations",
        "dead_between",
        "job_sample",
        "error_fingerprint",
        "within_slots",
        "default_options",
        "unknown_kinds",
        "deadline_passed",
        "attempts_under",
        "match_rules",
        "rule_filter",
        "audit_horizon",
        "guarded_functions",
        "running_attempts",
    }
    assert called & functions
    assert sorted((called & functions) - documented - internal) == []
    assert sorted(name for name in documented - functions if f"awa.{name}(" in doors) == []


async def test_parameters_of_sql_functions_are_documented(conn: Any) -> None:
    page = text_of(SQL)
    cursor = await conn.execute(
        "SELECT proname, proargnames FROM pg_proc WHERE pronamespace = 'awa'::regnamespace"
        " AND proname IN ('enqueue', 'submit_batch_operation')"
    )
    for name, parameters in await cursor.fetchall():
        assert f"awa.{name}({', '.join(parameters)})" in page
