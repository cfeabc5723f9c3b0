"""An idle sleeper is woken by notifications; a busy one polls."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, cast

import psycopg
import pytest

from awa.core.db.listener import Listener
from awa.core.engine.working import idle
from awa.core.engine.working.idle import PollPolicy, Sleeper
from awa.core.support.waiting import Backoff

POLL_POLICY = PollPolicy(busy_after_finds=8, idle_after_sleeps=3, short_sleep_s=0.001)


class Session:
    """Replaces the session of the listener and records its statements."""

    def __init__(self) -> None:
        self.statements: list[str] = []
        self.broken = False
        self.locked_by_others = False
        self.older_transactions = False
        self.meanwhile: Callable[[], None] | None = None
        self.lost = asyncio.Event()

    async def execute(
        self, statement: str, params: Mapping[str, Any] | None = None
    ) -> list[dict[str, Any]]:
        if self.meanwhile is not None:
            self.meanwhile()
        if self.broken:
            raise psycopg.OperationalError("gone")
        self.statements.append(statement.removeprefix("awa.").removeprefix("engine/"))
        if statement == "engine/has_ended":
            return [{"ended": not self.older_transactions}]
        marked_by = None if self.locked_by_others else 7
        return [{"marked_by": marked_by, "announced": not self.older_transactions}]


@pytest.fixture
def session() -> Session:
    return Session()


@pytest.fixture
def wake(session: Session, monkeypatch: pytest.MonkeyPatch) -> Sleeper:
    monkeypatch.setattr(idle, "ANNOUNCED_SLEEP_S", 0.016)
    wake = Sleeper("q", 0.001, 0.008, POLL_POLICY)
    wake.listen(cast("Listener", session))
    return wake


async def empty_claim(wake: Sleeper) -> None:
    wake.begin()
    await wake.sleep()


async def until_idle(wake: Sleeper) -> None:
    for _ in range(POLL_POLICY.idle_after_sleeps + 1):
        await empty_claim(wake)
    assert wake.idle


async def test_queue_becomes_idle_after_a_few_empty_claims_and_claims_once_more(
    wake: Sleeper, session: Session
) -> None:
    for _ in range(POLL_POLICY.idle_after_sleeps):
        await empty_claim(wake)
        assert session.statements == []
    await empty_claim(wake)  # returns at once: jobs inserted before the lock sent no notification
    assert session.statements == ["mark_idle"]


async def test_notification_ends_the_sleep(wake: Sleeper) -> None:
    await until_idle(wake)
    wake.poll = Backoff(3600.0, 3600.0)
    wake.begin()
    sleeping = asyncio.create_task(wake.sleep())
    await asyncio.sleep(0)
    assert not sleeping.done()
    wake.notify()
    async with asyncio.timeout(60):
        await sleeping


async def test_notification_during_a_claim_is_not_lost(wake: Sleeper) -> None:
    await until_idle(wake)
    wake.poll = Backoff(3600.0, 3600.0)
    wake.begin()
    wake.notify()
    async with asyncio.timeout(60):
        await wake.sleep()


async def test_queue_with_occasional_jobs_stays_idle(wake: Sleeper, session: Session) -> None:
    await until_idle(wake)
    for _ in range(3 * POLL_POLICY.busy_after_finds):
        wake.begin()
        wake.found()
        await wake.sleep()
    assert session.statements == ["mark_idle"]


async def test_queue_with_continuous_work_becomes_busy(wake: Sleeper, session: Session) -> None:
    await until_idle(wake)
    for _ in range(POLL_POLICY.busy_after_finds):
        wake.begin()
        wake.found()
        wake.notify()
        await wake.sleep()
    assert session.statements == ["mark_idle", "mark_busy"]
    assert not wake.idle


async def test_queue_with_full_claims_becomes_busy(wake: Sleeper, session: Session) -> None:
    await until_idle(wake)
    for _ in range(POLL_POLICY.busy_after_finds):
        wake.begin()
        wake.found()
        await wake.stay_busy()
    assert session.statements == ["mark_idle", "mark_busy"]


async def test_polling_slows_down_to_its_maximum_interval_without_a_listener(
    wake: Sleeper,
) -> None:
    wake.listen(None)
    waits = []
    for _ in range(6):
        await empty_claim(wake)
        waits.append(wake.poll.next_s)
    assert waits[-1] == wake.poll.longest_s
    wake.found()
    assert wake.poll.next_s == wake.poll.first_s


async def test_queue_polls_if_the_session_of_the_listener_is_broken(
    wake: Sleeper, session: Session
) -> None:
    session.broken = True
    for _ in range(POLL_POLICY.idle_after_sleeps + 2):
        await empty_claim(wake)
    assert not wake.idle
    assert session.lost.is_set()


async def test_queue_polls_until_it_gets_its_lock(wake: Sleeper, session: Session) -> None:
    session.locked_by_others = True
    for _ in range(POLL_POLICY.idle_after_sleeps + 5):
        await empty_claim(wake)
    assert not wake.idle
    assert wake.poll.next_s == wake.poll.longest_s
    session.locked_by_others = False
    await empty_claim(wake)
    assert wake.idle


@pytest.mark.parametrize("broken", [True, False])
async def test_queue_does_not_become_idle_if_the_session_is_lost_meanwhile(
    wake: Sleeper, session: Session, broken: bool
) -> None:
    """Another queue has noticed the loss first."""
    session.broken = broken
    session.meanwhile = lambda: wake.listen(None)
    for _ in range(POLL_POLICY.idle_after_sleeps + 2):
        await empty_claim(wake)
    assert not wake.idle


async def test_idle_queue_polls_until_older_transactions_have_ended(
    wake: Sleeper, session: Session
) -> None:
    """They may have found no idle worker and sent no notification."""
    session.older_transactions = True
    await until_idle(wake)
    waits = []
    for _ in range(5):
        wake.begin()
        await wake.sleep()
        waits.append(wake.poll.next_s)
    assert waits == [0.002, 0.004, 0.008, 0.008, 0.008]
    session.older_transactions = False
    session.statements.clear()
    wake.poll.next_s = 3600.0
    async with asyncio.timeout(60):
        await empty_claim(wake)  # returns at once, because those transactions may have added jobs
        await empty_claim(wake)
    assert session.statements == ["has_ended"]


async def test_idle_queue_polls_while_others_hold_its_jobs(wake: Sleeper) -> None:
    await until_idle(wake)
    for _ in range(POLL_POLICY.idle_after_sleeps + 1):
        assert wake.poll.next_s == wake.poll.first_s
        wake.begin()
        await wake.sleep(poll=True)
    assert wake.poll.next_s > wake.poll.first_s


async def test_sleep_ends_at_the_given_time(wake: Sleeper, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idle, "ANNOUNCED_SLEEP_S", 3600.0)
    await until_idle(wake)
    wake.begin()
    async with asyncio.timeout(60):
        await wake.sleep(0.001)
