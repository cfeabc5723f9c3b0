"""Each budget of the benchmark has a measurement, and the table shows whether it is met."""

import io
import re

import pytest
from rich.console import Console

from bench import table
from bench.figures import in_turns, percentile
from bench.lines import Figure, Line, LineResult, at_least, at_most
from bench.publish import ROOT
from bench.rows import LINES, RELEASE_ROWS, ROWS, flood


def test_budgets_and_measurements_correspond() -> None:
    assert {line.row for line in LINES} == set(ROWS)
    assert set(RELEASE_ROWS) <= set(ROWS)
    assert len({line.key for line in LINES}) == len(LINES)


@pytest.mark.parametrize(
    ("value", "reference", "status"),
    [(3.0, 1.0, "met"), (9.0, 8.0, "met"), (9.0, 10.0, "met"), (9.0, 1.0, "missed")],
)
def test_budget_with_several_limits_needs_only_one(
    value: float, reference: float, status: str
) -> None:
    line = Line("pickup", "latency", "pickup", (at_most(4, "ms"), at_most(1.2, of="PgQueuer")))
    assert LineResult(line, Figure(value, "ms", reference)).status == status


def test_ratio_without_a_reference_misses_its_budget() -> None:
    line = Line("drain", "drain", "drain", (at_least(4, of="PgQueuer"),))
    assert LineResult(line, Figure(100.0, "jobs/s")).status == "missed"


@pytest.mark.parametrize(
    ("key", "share", "reference"),
    [
        ("flood-cancel-held", 0.5, "Oban"),
        ("flood-arrivals", 0.05, flood.HELD_DURATION),
        ("flood-rule", 0.35, flood.HELD_DURATION),
        ("flood-fair", 0.35, flood.HELD_DURATION),
    ],
)
def test_jobs_behind_a_held_flood_have_a_budget(key: str, share: float, reference: str) -> None:
    (line,) = (line for line in LINES if line.key == key)
    assert line.limits == (at_most(share, of=reference),)


def test_table_contains_all_budgets() -> None:
    out = io.StringIO()
    results = [LineResult(line, None, "no peer" if line.row == "drain" else "") for line in LINES]
    table.show(Console(file=out, width=250), results, title="Budgets")
    printed = out.getvalue()
    assert all(line.what in printed for line in LINES)
    assert len(re.findall(r"(?m)(not run|failed) *$", printed)) == len(LINES)
    assert "drain-pgqueuer: no peer" in printed


def test_readme_lists_each_row_in_the_release_set_or_with_a_promise() -> None:
    def listed(heading: str) -> list[str]:
        text = (ROOT / "bench/README.md").read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
        return re.findall(r"`(.+?)`", "".join(re.findall(r"(?m)^\|[^|]+", text)))

    assert listed("The release set") == list(RELEASE_ROWS)
    assert set(listed("Unpublished benchmarks")) == set(ROWS) - set(RELEASE_ROWS)


def test_measurements_alternate() -> None:
    order: list[str] = []
    seen = in_turns(2, {"a": lambda: order.append("a"), "b": lambda: order.append("b")})
    assert order == ["a", "b", "a", "b"]
    assert set(seen) == {"a", "b"}


def test_percentile_is_a_measured_value() -> None:
    assert percentile([3.0, 1.0, 2.0], 0.5) == 2.0
    assert percentile([1.0], 0.99) == 1.0
    assert percentile([1.0, 2.0], 1.0) == 2.0
