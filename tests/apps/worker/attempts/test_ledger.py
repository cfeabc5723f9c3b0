"""`WorkerLedger` tracks how far back a rescue must search for this runtime's attempts."""

from datetime import UTC, datetime, timedelta
from typing import cast
from uuid import uuid4

import pytest

from awa.apps.worker.attempts.attempt import Attempt, AttemptCallbacks, WorkerLedger
from awa.core.engine.working.claim import ClaimedJob

START = datetime(2026, 1, 1, tzinfo=UTC)


def at(seconds: float) -> datetime:
    return START + timedelta(seconds=seconds)


async def never(attempt: Attempt) -> None: ...


@pytest.fixture
def ledger() -> WorkerLedger:
    return WorkerLedger(uuid4(), START, never, cast("AttemptCallbacks", None))  # not used here


def attempt(ledger: WorkerLedger, seq: int, claimed_at: datetime) -> Attempt:
    times = (0.0, 0.0, 0.0, claimed_at.timestamp(), None)
    row = ClaimedJob(seq, 1, 1, seq, "q", 2, "k", "{}", 1, 25, None, None, None, *times)
    return Attempt(row, ledger, 0.0)


def test_time_is_the_last_known_one_without_open_attempts(ledger: WorkerLedger) -> None:
    ledger.db_now = at(50)
    assert ledger.beat_begins([]) == at(50)


def test_time_does_not_pass_an_open_attempt_until_it_is_recorded_or_ended(
    ledger: WorkerLedger,
) -> None:
    number = ledger.claim_begins()
    held = attempt(ledger, 7, at(1))
    ledger.claim_ends(number, [held])
    ledger.beat_begins([])
    ledger.db_now = at(50)
    assert ledger.beat_begins([]) == at(1)
    assert ledger.beat_begins([held]) == at(50)
    ledger.close(held)
    assert ledger.beat_begins([]) == at(50)


def test_time_does_not_pass_the_start_of_a_claim_in_progress(ledger: WorkerLedger) -> None:
    number = ledger.claim_begins()
    ledger.db_now = at(50)
    assert ledger.beat_begins([]) == at(0)
    assert ledger.beat_begins([]) == at(0)
    ledger.claim_ends(number, [])
    # The claim still counts for one more heartbeat.
    assert ledger.beat_begins([]) == at(0)
    assert ledger.beat_begins([]) == at(50)


def test_claim_between_two_heartbeats_counts_for_the_second(ledger: WorkerLedger) -> None:
    ledger.db_now = at(10)
    ledger.beat_begins([])
    number = ledger.claim_begins()
    ledger.claim_ends(number, [])
    ledger.db_now = at(50)
    assert ledger.beat_begins([]) == at(10)
    assert ledger.beat_begins([]) == at(50)


def test_claim_with_a_lost_result_counts_until_it_is_settled(ledger: WorkerLedger) -> None:
    ledger.claim_unanswered(ledger.claim_begins())
    for seconds in (10, 20, 30):
        ledger.db_now = at(seconds)
        assert ledger.beat_begins([]) == at(0)
    ledger.unanswered_settled(at(0))
    assert ledger.unanswered_since is None
    assert ledger.beat_begins([]) == at(30)


def test_claim_that_hangs_is_given_up(ledger: WorkerLedger) -> None:
    hangs = ledger.claim_begins()
    ledger.claim_unanswered(ledger.claim_begins())
    ledger.db_now = at(100)
    recent = ledger.claim_begins()
    assert ledger.beat_begins([]) == at(40)
    assert (ledger.claim_ends(hangs, []), ledger.claim_ends(recent, [])) == (False, True)


def test_closing_the_first_attempt_keeps_the_second_one_of_the_same_job(
    ledger: WorkerLedger,
) -> None:
    """The first claim was lost in a crash of the server."""
    first, second = attempt(ledger, 7, at(1)), attempt(ledger, 7, at(2))
    ledger.claim_ends(ledger.claim_begins(), [first])
    ledger.claim_ends(ledger.claim_begins(), [second])
    ledger.close(first)
    assert list(ledger) == [second]
    ledger.close(second)
    assert len(ledger) == 0


def test_ledger_is_empty_after_its_runtime_was_declared_dead(ledger: WorkerLedger) -> None:
    held = attempt(ledger, 7, at(1))
    ledger.claim_ends(ledger.claim_begins(), [held])
    assert ledger.declare_dead() == [held]
    assert (len(ledger), ledger.dead) == (0, True)
