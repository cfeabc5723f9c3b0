"""Each budget of the benchmark has a measurement, and the table shows whether it is met."""

import io
import re
from types import SimpleNamespace
from typing import Any

import pytest
from rich.console import Console

from bench import table
from bench.figures import in_turns, percentile
from bench.rows import LINES, ROWS, SINGLE_ROUND, all_rounds
from bench.wanted import Figure, Line, Verdict, at_least, at_most


def test_budgets_and_measurements_correspond() -> None:
    assert {line.row for line in LINES} == set(ROWS)
    assert set(SINGLE_ROUND) <= set(ROWS)
    assert len({line.key for line in LINES}) == len(LINES)


@pytest.mark.parametrize(
    ("value", "reference", "word"),
    [(3.0, 1.0, "met"), (9.0, 8.0, "met"), (9.0, 10.0, "met"), (9.0, 1.0, "missed")],
)
def test_budget_with_several_limits_needs_only_one(
    value: float, reference: float, word: str
) -> None:
    line = Line("pickup", "latency", "pickup", (at_most(4, "ms"), at_most(1.2, of="PgQueuer")))
    assert Verdict(line, Figure(value, "ms", reference)).word == word


def test_ratio_without_a_reference_misses_its_budget() -> None:
    line = Line("drain", "drain", "drain", (at_least(4, of="PgQueuer"),))
    assert Verdict(line, Figure(100.0, "jobs/s")).word == "missed"


def test_table_contains_all_budgets() -> None:
    out = io.StringIO()
    results = [Verdict(line, None, "no peer" if line.row == "drain" else "") for line in LINES]
    table.show(Console(file=out, width=250), results, title="Budgets")
    printed = out.getvalue()
    assert all(line.what in printed for line in LINES)
    assert len(re.findall(r"(?m)(not run|failed) *$", printed)) == len(LINES)
    assert "drain-pgqueuer: no peer" in printed


def test_measurements_alternate() -> None:
    order: list[str] = []
    seen = in_turns(2, {"a": lambda: order.append("a"), "b": lambda: order.append("b")})
    assert order == ["a", "b", "a", "b"]
    assert set(seen) == {"a", "b"}


@pytest.mark.parametrize(
    ("row", "rounds", "shown"),
    [("idle", 5, "3 s (1 to 9)"), ("idle", 3, "9 s"), ("drain", 5, "9 s")],
)
def test_row_of_a_single_round_is_repeated_for_publishing(
    monkeypatch: pytest.MonkeyPatch, row: str, rounds: int, shown: str
) -> None:
    values = iter([9, 1, 3, 2, 4])
    monkeypatch.setitem(ROWS, row, lambda _: {"line": Figure(next(values), "s", 2)})
    arena: Any = SimpleNamespace(rounds=rounds)
    figure = all_rounds(row, arena)["line"]
    assert (table.amount(figure), figure.reference) == (shown, 2)


def test_percentile_is_a_measured_value() -> None:
    assert percentile([3.0, 1.0, 2.0], 0.5) == 2.0
    assert percentile([1.0], 0.99) == 1.0
    assert percentile([1.0, 2.0], 1.0) == 2.0
