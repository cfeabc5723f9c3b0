"""Findings about jobs and attempts that fail."""

from collections.abc import Iterator, Mapping
from shlex import quote
from typing import Any, Final

from awa import rules
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.engine import statistics
from awa.core.units.formatting import format_span, quantity
from awa.monitoring import offers
from awa.monitoring.findings import NAMES_MAX, Finding, Severity, some

# A few failed attempts are normal, and a share of very few attempts says little.
FAILURE_WINDOW_S: Final = 5 * 60
FAILURES_MIN: Final = 20
FAILURE_SHARE: Final = 0.2
FAILED_WINDOW_S: Final = 15 * 60
FAILED_MAX_ROWS: Final = 10_000
# These errors don't point to a service that is down.
NOT_FOR_BREAKERS: Final = ("TerminalError", "RuntimeLost", "ProcessDied", "WorkerLostError")
# Rare queues and kinds share their statistics, in a row without a name.
_RARE: Final = "the less busy queues"
_WHY: Final = " To find what the failures have in common, run awa why."


def queries() -> dict[str, Query[Any]]:
    """Return the queries for `about_failures`."""
    failed = {"window_s": FAILED_WINDOW_S, "max_rows": FAILED_MAX_ROWS}
    return {
        "failed": Query("monitoring/failed_kinds", failed, list),
        "retried": Query("monitoring/retried_kinds", {"max_rows": FAILED_MAX_ROWS}, list),
        "recent": statistics.sums("queue", None, FAILURE_WINDOW_S),
        "recent_kinds": statistics.sums("kind", None, FAILURE_WINDOW_S),
    }


def about_failures(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """Report jobs that have failed for good, and queues in which many attempts fail."""
    yield from _failed(facts["failed"], facts["rules"])
    # Each queue is judged by itself, so that a busy, healthy queue can't hide a failing one.
    for queue, share in _failing(facts["recent"]).items():
        yield _attempts(queue, share, facts)


def _failed(kinds: list[Row], active: list[Row]) -> Iterator[Finding]:
    """Report each kind by itself, so that one that often fails can't hide the next."""
    window = format_span(FAILED_WINDOW_S)
    next_step = "Read the errors, and retry the jobs when the cause is fixed." + _WHY
    for row in kinds:
        at_least = "at least " if row["looked"] == FAILED_MAX_ROWS else ""
        # The message of an error may contain personal data, which must not reach a notice.
        error = f" with {row['error']}" if row["error"] else ""
        fits_breaker = row["used_all_attempts"] and row["error"] not in NOT_FOR_BREAKERS
        yield Finding(
            "jobs_failed",
            Severity.PROBLEM,
            f"Jobs of the kind {row['kind']} fail for good",
            f"In the last {window}: {at_least}{quantity(row['jobs'])}. The latest is job "
            f"{row['job_id']}{error}.",
            next_step,
            f"awa job list --state failed --kind={quote(row['kind'])}",
            queues=tuple(row["queues"][:NAMES_MAX]),
            subject=row["kind"],
            kind=row["kind"],
            offer=offers.breaker(active, row["kind"], row["queue"]) if fits_breaker else None,
        )


def _attempts(queue: str, share: str, facts: Mapping[str, Any]) -> Finding:
    counts, by_kind = facts["recent"][queue], facts["recent_kinds"]
    detail = f"Failed in the last {format_span(FAILURE_WINDOW_S)}: {share}."
    next_step = "Read the errors, and consider pausing the queue until their cause is fixed." + _WHY
    state = "retryable" if counts["retried"] > counts["failed"] else "failed"
    command = f"awa job list --state {state}"
    kinds = _failing_kinds(queue, facts)
    if any(crash["age_s"] < FAILURE_WINDOW_S for crash in facts["crashes"]):
        detail += " Some may have been lost in the crash of a worker."
        kinds = []  # they may only have been the neighbours of its cause
    detail += f" Kinds: {some(kinds)}." if kinds else ""
    unguarded = {name: offer for name in kinds if (offer := offers.breaker(facts["rules"], name))}
    tripped = {row["rule_id"] for row in facts["rule_values"] if not row["observe"]}
    open_rules = [rule for rule in facts["rules"] if rule["id"] in tripped]
    if not unguarded and any(
        rules.may_cover(open_rules, "breaker", kind or None, queue or None)
        for kind in kinds or [""]
    ):
        next_step, command = "A circuit breaker is open. Check what it holds.", "awa rule list"
    return Finding(
        "many_failures",
        Severity.WARNING,
        f"Many attempts fail in {f'queue {queue}' if queue else _RARE}",
        detail,
        next_step,
        command,
        page="queues",
        queues=(queue,) if queue else (),
        subject=queue,
        offer=next((one for name, one in unguarded.items() if by_kind[name]["retried"]), None),
    )


def _failing_kinds(queue: str, facts: Mapping[str, Any]) -> list[str]:
    """Return the kinds with many failed attempts, except those that only fail in other queues."""
    seen = [*facts["failed"], *facts["retried"]]
    here = {row["kind"] for row in seen if queue in row["queues"]}
    elsewhere = {row["kind"] for row in seen} - here
    return [kind for kind in _failing(facts["recent_kinds"]) if kind and kind not in elsewhere]


def _failing(recent: Mapping[str, Row]) -> dict[str, str]:
    """Return the names with many failed attempts, the worst first, and their share in words."""
    shares = {}
    for name, row in sorted(recent.items(), key=lambda one: -one[1]["failed"] - one[1]["retried"]):
        failed = row["failed"] + row["retried"]
        ended = failed + row["completed"]
        if failed >= FAILURES_MIN and failed > FAILURE_SHARE * ended:
            shares[name] = f"{failed:,} of {ended:,} in {name or _RARE} ({failed / ended:.0%})"
    return shares
