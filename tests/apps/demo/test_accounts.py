"""The totals at the end of the demo: each job counts once, and a wrong total is detected."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from awa.apps.demo.accounts import (
    HANDLED,
    REFUSED,
    Account,
    DemoTotals,
    Ledger,
    checks,
    figures,
    fold,
)

MOVE = {
    "processed": 6,
    "skipped": 2,
    "errored": 0,
    "total_matched": 8,
    "totals": {"skipped": {"claimed": 2}},
}
UNDO = {"processed": 5, "skipped": 0, "errored": 0, "total_matched": 5, "totals": {}}


@pytest.fixture
def final() -> DemoTotals:
    """Ten jobs: nine completed, one forged. One was retried and two were rescued."""
    totals = {
        "jobs": 10,
        "completed": 9,
        "failed": 1,
        "elsewhere": 0,
        "attempts": 13,
        "in_slow_queue": 1,
        "rescued": 2,
    }
    return DemoTotals(
        enqueued=10,
        forged=1,
        held_when_killed=2,
        totals=totals,
        endings={"completed": 9, "failed": 1, "retried": 3},
        move=MOVE,
        undo=UNDO,
        ledger=Account(handled=9, refused=1),
    )


def test_correct_totals_pass_every_check(final: DemoTotals) -> None:
    assert [words for words, holds in checks(final) if not holds] == []
    named = {name: count for name, count, _ in figures(final)}
    assert (named["retried"], named["rescued"], named["moved"]) == (1, 2, 6)


@pytest.mark.parametrize(
    ("change", "broken"),
    [
        ({"enqueued": 11}, "none lost"),
        ({"held_when_killed": 3}, "killed worker"),
        ({"forged": 2}, "handlers' own"),
        ({"move": {**MOVE, "processed": 5}}, "moved jobs"),
        ({"move": {**MOVE, "totals": {}}}, "moved jobs"),
        ({"undo": {**UNDO, "processed": 4, "total_matched": 4}}, "moved jobs"),
        ({"endings": {"completed": 9, "failed": 1, "retried": 4}}, "attempts"),
        ({"ledger": Account(handled=8, refused=1)}, "handlers' own"),
    ],
)
def test_wrong_total_fails_its_check(
    final: DemoTotals, change: dict[str, object], broken: str
) -> None:
    failed = [words for words, holds in checks(replace(final, **change)) if not holds]  # type: ignore[arg-type]
    assert any(broken in words for words in failed), failed


def test_job_that_ran_twice_is_counted_once(tmp_path: Path) -> None:
    first, second = _ledger(tmp_path, "1"), _ledger(tmp_path, "2")
    first.write(1, HANDLED)
    second.write(1, HANDLED)
    second.write(2, HANDLED)
    first.write(3, REFUSED)
    second.write(3, REFUSED)
    account = fold(tmp_path)
    assert (account.handled, account.handled_again, account.refused) == (2, 1, 1)


def _ledger(folder: Path, name: str) -> Ledger:
    """Return a ledger as another process would write it."""
    ledger = Ledger(folder)
    (folder / f"worker-{os.getpid()}.tsv").rename(folder / f"worker-{name}.tsv")
    return ledger
