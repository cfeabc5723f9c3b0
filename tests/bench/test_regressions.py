"""The benchmark fails for a line that is worse than with the last release, and for a broken row."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from bench import __main__ as program
from bench import table
from bench.lines import Figure
from bench.peers import AWA, BenchError
from bench.regressions import TURNS, is_worse, measure_with, regressions
from bench.rows import ROWS


@pytest.mark.parametrize(
    ("unit", "now", "before", "worse"),
    [
        ("jobs/s", 89, 100, True),
        ("jobs/s", 91, 100, False),
        ("jobs/s", 200, 100, False),
        ("µs/job", 111, 100, True),
        ("ms for 10,000", 109, 100, False),
        ("s", 50, 100, False),
        ("ms", -9.5, -10, False),
        ("jobs", 1, 0, True),
        ("jobs", 0, 0, False),
        ("%", 50, 30, False),
    ],
)
def test_rates_must_not_fall_and_costs_must_not_rise_by_a_tenth(unit, now, before, worse):
    assert is_worse(Figure(now, unit), Figure(before, unit)) == worse


def seconds(**values):
    return {key: Figure(value, "s") for key, value in values.items()}


def test_only_a_line_that_is_worse_in_every_turn_is_a_regression():
    before = seconds(slower=1, unlucky=1, same=1)
    first = seconds(slower=2, unlucky=2, same=1, new=9)
    later = iter([seconds(slower=2, unlucky=2, same=2), seconds(slower=2, unlucky=1, same=2)])
    worse = regressions(first, before, lambda: (next(later), before))
    assert {key: len(turns) for key, turns in worse.items()} == {"slower": TURNS}


def test_row_without_a_worse_line_is_not_repeated():
    assert regressions(seconds(a=1), seconds(a=1), lambda: pytest.fail("repeated")) == {}


@pytest.fixture
def bench(tmp_path, monkeypatch):
    """A function that runs rows without a server, and returns the exit code."""
    server = SimpleNamespace(binaries=SimpleNamespace(version="18.6"))
    monkeypatch.setattr(program, "temporary_server", lambda **_: nullcontext(server))
    monkeypatch.setattr(program, "released", lambda _: nullcontext(replace(AWA, source=tmp_path)))
    monkeypatch.setattr(program, "compile_source", lambda _: None)
    monkeypatch.setitem(ROWS, "dead-rows", lambda _: {"dead-rows": Figure(5_000, "rows")})
    return lambda *options: program.main([f"--save={tmp_path / 'run.json'}", *options])


@pytest.mark.parametrize(
    "case",
    [
        (5_000, "", 0, "none of 1 lines is worse"),
        (4_000, "", 1, "dead-rows is worse: 5,000 rows against 4,000 rows"),
        (0, "no such kind", 0, "the release can't run it: no such kind"),
    ],
)
def test_missed_budget_fails_only_if_the_release_was_better(
    bench, tmp_path, monkeypatch, capsys, case
):
    release, problem, status, printed = case

    def measure_with(source, **_):
        return {"dead-rows": Figure(release if source == tmp_path else 5_000, "rows")}, problem

    monkeypatch.setattr(program, "measure_with", measure_with)
    assert bench("--rows=dead-rows") == status
    out = capsys.readouterr().out
    assert "missed" in out
    assert printed in out


def broken(error):
    def row(_):
        raise error

    return row


def test_broken_row_fails_the_run_and_later_rows_are_kept(bench, tmp_path, monkeypatch):
    monkeypatch.setitem(ROWS, "cancel", broken(KeyError("seconds")))
    assert bench("--rows=cancel,dead-rows", "--against=none") == 1
    assert list(table.figures_of(table.read(tmp_path / "run.json"))) == ["dead-rows"]


def test_interrupted_run_keeps_its_finished_rows(bench, tmp_path, monkeypatch):
    monkeypatch.setitem(ROWS, "cancel", broken(KeyboardInterrupt()))
    with pytest.raises(KeyboardInterrupt):
        bench("--rows=dead-rows,cancel")
    lines = table.read(tmp_path / "run.json")["lines"]
    assert {one["line"]: one["verdict"] for one in lines} == {
        "dead-rows": "missed",
        "cancel": "failed",
    }


def test_comparison_imports_the_source_that_it_was_given(tmp_path):
    (tmp_path / "awa").mkdir()
    (tmp_path / "awa" / "__init__.py").write_text("raise SystemExit('the other source')")
    with pytest.raises(BenchError, match="the other source"):
        measure_with(tmp_path, "dead-rows", quick=True, rounds=1)
