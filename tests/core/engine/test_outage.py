"""An outage of the database takes up a few lines in the log."""

import pytest
from psycopg_pool import PoolTimeout

import awa
from awa.core.db.errors import unknown_outcome
from awa.core.engine.observing import metrics, outage
from awa.core.fleet.gather import with_name


class Clock:
    """A clock that the test sets."""

    now_s = 1_000.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """Stop the clock, and forget outages of other tests."""
    clock = Clock()
    monkeypatch.setattr(outage, "monotonic", clock)
    monkeypatch.setattr(metrics, "_outage", outage.Outage())
    monkeypatch.setattr(metrics._Late, "until_s", 0.0)
    return clock


def fail_for(clock: Clock, seconds: int) -> None:
    """Let three calls fail in each second."""
    problem = awa.DatabaseError("connection refused")
    problem.__cause__ = PoolTimeout()
    for _ in range(seconds):
        for call in ("heartbeat", "claim from email", "listening"):
            metrics.trouble(call, problem, 0.1)
        metrics.maintenance_failed("promote", problem)
        clock.now_s += 1


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return what an operator sees, and forget it."""
    found = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    caplog.clear()
    return found


def test_outage_is_logged_at_its_begin_every_30_seconds_and_at_its_end(
    clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    fail_for(clock, 48)
    metrics.recovered()
    metrics.recovered()
    assert warnings(caplog) == [
        "database calls fail and are retried: connection refused",
        "database calls have failed for 30 s: connection refused",
        "the database responds again after 48 s",
    ]


def test_calls_that_fail_shortly_after_an_outage_are_not_logged(
    clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    fail_for(clock, 5)
    metrics.recovered()
    caplog.clear()
    fail_for(clock, 5)
    metrics.recovered()
    assert warnings(caplog) == []


def test_outage_after_a_long_time_without_failures_is_a_new_one(
    clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    fail_for(clock, 1)
    clock.now_s += 3600
    first = warnings(caplog)
    fail_for(clock, 1)
    assert warnings(caplog) == first


def test_errors_of_a_database_that_responds_are_logged_for_each_call(
    clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    metrics.trouble("heartbeat", awa.DatabaseError("read-only"), 1.0)
    metrics.trouble("listening", awa.DatabaseError("read-only"), 1.0)
    assert len(warnings(caplog)) == 2


@pytest.mark.parametrize(
    ("problem", "reason"),
    [
        (with_name("eu", awa.DatabaseError("down", hint="wait")), "down (wait)"),
        (with_name("us", awa.DatabaseError("down")), "database us: down"),
        (with_name("eu", unknown_outcome("down")), "down"),
        (TimeoutError(), "TimeoutError"),
    ],
)
def test_outage_of_a_member_names_it_once_and_omits_the_hint_for_callers(
    problem: Exception, reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    outage.Outage("eu").failed(problem)
    assert warnings(caplog) == [f"eu: database calls fail and are retried: {reason}"]
