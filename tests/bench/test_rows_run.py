"""Run the measurements of the benchmark at a small scale, without other queues installed."""

import io

import pytest
from rich.console import Console

from awa.embedded.temporary import memory_base
from bench.__main__ import measure
from bench.peers import STAND_INS
from bench.rows import ROWS

pytestmark = pytest.mark.long


@pytest.mark.slow
@pytest.mark.parametrize(
    "rows",
    [
        pytest.param(["drain", "dead-rows", "cancel"], marks=pytest.mark.timeout(900)),
        pytest.param(list(ROWS), marks=pytest.mark.soak),
    ],
)
def test_every_measurement_returns_a_number_for_each_of_its_budgets(
    monkeypatch: pytest.MonkeyPatch, rows: list[str]
) -> None:
    monkeypatch.setenv(STAND_INS, "1")
    out = Console(file=io.StringIO())
    results = measure(rows, quick=True, rounds=1, console=out, base=memory_base())
    assert {v.line.key: v.problem for v in results if v.line.row in rows and v.figure is None} == {}
