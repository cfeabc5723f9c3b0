"""Findings about jobs and attempts that fail."""

from collections.abc import Iterator, Mapping
from shlex import quote
from typing import Any, Final

from awa import rules
from awa.core.command import Command
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.engine.observing import statistics
from awa.core.query.advising import reruns
from awa.core.query.searching.search_words import word
from awa.core.units.formatting import format_span, quantity
from awa.monitoring import offers
from awa.monitoring.findings import NAMES_MAX, Finding, Severity, some

# A few failed attempts are normal, and a share of very few attempts says little.
FAILURE_WINDOW_S: Final = 5 * 60
FAILURES_MIN: Final = 20
FAILURE_SHARE: Final = 0.2
FAILED_WINDOW_S: Final = 15 * 60
FAILED_MAX_ROWS: Final = 10_000
LOST_WINDOW_S: Final = 86_400
LOST_MAX_ROWS: Final = 1_000
# These errors don't point to a service that is down.
NOT_FOR_BREAKERS: Final = ("TerminalError", "RuntimeLost", "ProcessDied", "WorkerLostError")
# Rare queues and kinds share their statistics, in a row without a name.
_RARE: Final = "the less busy queues"
_NO_ERRORS: Final = "No job is failed or in a backoff at the moment."


def queries() -> dict[str, Query[Any]]:
    """Return the queries for `about_failures`."""
    failed = {"window_s": FAILED_WINDOW_S, "max_rows": FAILED_MAX_ROWS}
    lost = {"window_s": LOST_WINDOW_S, "max_rows": LOST_MAX_ROWS}
    return {
        "lost_follow_ups": Query("monitoring/lost_follow_ups", lost, list),
        "failed": Query("monitoring/failed_kinds", failed, list),
        "retried": Query("monitoring/retried_kinds", {"max_rows": FAILED_MAX_ROWS}, list),
        "recent": statistics.sums("queue", None, FAILURE_WINDOW_S),
        "recent_kinds": statistics.sums("kind", None, FAILURE_WINDOW_S),
    }


def about_failures(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """Report jobs that have failed permanently, and queues in which many attempts fail."""
    yield from _failed(facts["failed"], facts["rules"])
    yield from map(_lost_follow_ups, facts["lost_follow_ups"])
    # Each queue is judged by itself, so that a busy, healthy queue can't hide a failing one.
    for queue, share in _failing(facts["recent"]).items():
        retried = [row for row in facts["retried"] if row["queue"] == queue]
        is_pacing = retried and all(row["is_pacing"] for row in retried)
        if is_pacing and facts["recent"][queue]["failed"] < FAILURES_MIN:
            yield _pacing(queue, share, [row["kind"] for row in retried])
        else:
            yield _attempts(queue, share, facts)


def _failed(kinds: list[Row], active: list[Row]) -> Iterator[Finding]:
    """Report each kind by itself, so that one that often fails can't hide the next."""
    window = format_span(FAILED_WINDOW_S)
    recent = f"state:failed failed:<{FAILED_WINDOW_S // 60}m"
    by_kind = {row["kind"]: row for row in kinds}
    for row in _workflows_first(kinds):
        children = [other["kind"] for other in kinds if other["workflow_kind"] == row["kind"]]
        title = "Jobs"
        detail = ""
        retried = "the jobs"
        if children:
            title = "Workflows"
            retried = "the workflows"
            detail = f" Kinds of their failed children: {some(children)}."
        elif row["workflow_kind"]:
            retried = f"their workflows of the kind {row['workflow_kind']}"
        at_least = "at least " if row["looked"] == FAILED_MAX_ROWS else ""
        # The message of an error may contain personal data, which must not reach a notice.
        error = f" with {row['error']}" if row["error"] else ""
        halt = " Later jobs with the same key wait for a retry or a cancellation."
        fits_breaker = row["used_all_attempts"] and row["error"] not in NOT_FOR_BREAKERS
        why_hint = _why("kind", row["kind"])
        workflow_kind = row["kind"] if children else row["workflow_kind"]
        search = f"{word('kind', workflow_kind or row['kind'])} {recent}"
        to_retry = by_kind.get(workflow_kind, row)
        # Beyond the limit, there may be copied workflows that weren't counted.
        if to_retry["copied"] or (at_least and row["has_rerun_from_step"]):
            search += f" {reruns.NOT_COPIED}"
        yield Finding(
            "jobs_failed",
            Severity.PROBLEM,
            f"{title} of the kind {row['kind']} fail permanently",
            f"In the last {window}: {at_least}{quantity(row['jobs'])}. The latest is job "
            f"{row['job_id']}{error}.{halt if row['halts_key'] else ''}{detail}",
            _retry_advice(retried, to_retry) + why_hint,
            str(Command.of("job", "list", f"{word('kind', row['kind'])} {recent}")),
            queues=tuple(row["queues"][:NAMES_MAX]),
            subject=row["kind"],
            kind=row["kind"],
            _example_id=row["job_id"],
            offer=offers.breaker(active, row["kind"], row["queue"]) if fits_breaker else None,
            workflow_kind=workflow_kind,
            search=search,
        )


def _lost_follow_ups(row: Row) -> Finding:
    at_least = "at least " if row["looked"] == LOST_MAX_ROWS else ""
    return Finding(
        "lost_follow_ups",
        Severity.WARNING,
        f"The on_failed follow-ups of the kind {row['kind']} couldn't be enqueued",
        f"Failed without them in the last {format_span(LOST_WINDOW_S)}: "
        f"{at_least}{quantity(row['jobs'])}. The latest is job {row['job_id']}.",
        "The cause is at the end of the job's traceback. Correct on_failed, and enqueue the "
        "missing jobs yourself, or retry the failed jobs.",
        f"awa job show {row['job_id']}",
        queues=tuple(row["queues"][:NAMES_MAX]),
        subject=row["kind"],
        kind=row["kind"],
        job_id=row["job_id"],
    )


def _retry_advice(retried: str, failures: Row) -> str:
    """Advise a retry, except of the workflows whose work a rerun has taken over."""
    if failures["copied"] == failures["jobs"]:
        return f"A rerun has copied {retried}, so a retry would do their work twice."
    advice = f"Read the errors, and retry {retried} when the cause is fixed."
    if failures["copied"]:
        advice += (
            f" A rerun has copied {failures['copied']:,} of them, so add {reruns.NOT_COPIED} to "
            "the search."
        )
    return advice


def _why(term: str, name: str) -> str:
    search = f" {quote(word(term, name))}" if name else ""
    return f" To find what the failures have in common, run: awa why{search}"


def _workflows_first(kinds: list[Row]) -> list[Row]:
    """Put each kind of workflow before its children, whose retry would leave it failed."""
    families: dict[str, list[Row]] = {}
    for row in kinds:
        family = families.setdefault(row["workflow_kind"] or row["kind"], [])
        family.insert(len(family) if row["workflow_kind"] else 0, row)
    return [row for family in families.values() for row in family]


def _pacing(queue: str, share: str, kinds: list[str]) -> Finding:
    """Report attempts that only ask to be repeated. The statistics count them with the failures."""
    return Finding(
        "many_failures",
        Severity.WARNING,
        f"Many attempts in queue {queue} ask to be repeated later",
        f"Not completed in the last {format_span(FAILURE_WINDOW_S)}: {share}. "
        f"Kinds that ask for a pause, for example with RetryAfter: {some(sorted(kinds))}.",
        "Each such call uses an attempt. If a service has a quota, give the queue a rate limit.",
        f"awa job list --state retryable --queue={quote(queue)}",
        page="queues",
        queues=(queue,),
        subject=queue,
    )


def _attempts(queue: str, share: str, facts: Mapping[str, Any]) -> Finding:
    counts = facts["recent"][queue]
    by_kind = facts["recent_kinds"]
    # Without a job that shows an error, the attempts may only have asked to be repeated.
    has_errors = counts["failed"] or any(row["queue"] == queue for row in facts["retried"])
    verb, ended = ("fail", "Failed") if has_errors else ("are repeated", "Not completed")
    detail = f"{ended} in the last {format_span(FAILURE_WINDOW_S)}: {share}."
    next_step = "Read the errors."
    next_step += _why("queue", queue)
    state = "retryable" if counts["retried"] > counts["failed"] else "failed"
    command = f"awa job list --state {state}"
    if queue:
        command += f" --queue={quote(queue)}"
    kinds = _failing_kinds(queue, facts)
    if any(crash["age_s"] < FAILURE_WINDOW_S for crash in facts["crashes"]):
        detail += " Some may have been lost in the crash of a worker."
        kinds = []  # these kinds may only have shared a process with the job that crashed
    if kinds:
        # The statistics of kinds are estimates, so only a large remainder is worth a sentence.
        of_kinds = sum(by_kind[name]["failed"] + by_kind[name]["retried"] for name in kinds)
        detail += f" Kinds: {some(kinds)}."
        if of_kinds < (counts["failed"] + counts["retried"]) / 2:
            detail += " Most of the failed attempts were of other kinds."
    unguarded = {name: offer for name in kinds if (offer := offers.breaker(facts["rules"], name))}
    offer = next((breaker for name, breaker in unguarded.items() if by_kind[name]["retried"]), None)
    if not has_errors:
        next_step = _NO_ERRORS + _why("queue", queue)
        offer = None
        command = str(Command.of("queue", "stats").plus_name(queue)) if queue else "awa queue list"
    open_rules = [rule for rule in facts["rules"] if _is_open_for(rule, queue, kinds, facts)]
    if not unguarded and any(
        rules.may_cover(open_rules, "breaker", kind or None, queue or None)
        for kind in kinds or [""]
    ):
        next_step = "A circuit breaker is open. Check what it holds."
        command = "awa rule list"
    return Finding(
        "many_failures",
        Severity.WARNING,
        f"Many attempts {verb} in {f'queue {queue}' if queue else _RARE}",
        detail,
        next_step,
        command,
        page="queues",
        queues=(queue,) if queue else (),
        subject=queue,
        offer=offer,
    )


def _is_open_for(rule: Row, queue: str, kinds: list[str], facts: Mapping[str, Any]) -> bool:
    """Return whether a rule is in force, and not only for other kinds or queues."""
    values = {"kind": kinds, "queue": [queue]}.get(rule["spec"].get("per"))
    return any(
        row["rule_id"] == rule["id"]
        and not row["observe"]
        and (values is None or row["value"] in values)
        for row in facts["rule_values"]
    )


def _failing_kinds(queue: str, facts: Mapping[str, Any]) -> list[str]:
    """Return the kinds with many failed attempts in a queue.

    The statistics of a kind have no queue, so a kind counts only if the queue has a job of that
    kind that has failed or waits for a retry.
    """
    here = {row["kind"] for row in facts["failed"] if queue in row["queues"]}
    here |= {
        row["kind"] for row in facts["retried"] if row["queue"] == queue and not row["is_pacing"]
    }
    return [kind for kind in _failing(facts["recent_kinds"]) if kind in here]


def _failing(recent: Mapping[str, Row]) -> dict[str, str]:
    """Return the names with many failed attempts, the worst first, and their share in words."""
    shares = {}
    for name, row in sorted(
        recent.items(), key=lambda pair: -pair[1]["failed"] - pair[1]["retried"]
    ):
        failed = row["failed"] + row["retried"]
        ended = failed + row["completed"]
        if failed >= FAILURES_MIN and failed > FAILURE_SHARE * ended:
            shares[name] = f"{failed:,} of {ended:,} in {name or _RARE} ({failed / ended:.0%})"
    return shares
