"""Findings about concurrency keys that a failure, a handler or a missing signal has blocked.

They name jobs instead of keys, because a key may be made of a secret.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from awa import workflows
from awa.core.command import Command
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.query.advising import reruns
from awa.core.units.formatting import quantity
from awa.monitoring.diagnosing.queue_findings import LONG_WAIT_S
from awa.monitoring.findings import NAMES_MAX, SEPARATE_MAX, Finding, Severity, some

BEHIND_MAX_JOBS: Final = 10_000
EXAMINED_MAX_KEYS: Final = 2_000
LISTED_MAX_JOBS: Final = 50
# One or two failed attempts are normal, unless the key has waited long for the next.
FAILURES_MIN: Final = 3
SIGNAL_WAIT_S: Final = 60
SIGNAL_MAX_KEYS: Final = 200


def query() -> Query[Any]:
    """Return the query for `about_halts`."""
    params = {
        "max_rows": SEPARATE_MAX - 1,
        "keys_max": EXAMINED_MAX_KEYS,
        "count_max": BEHIND_MAX_JOBS,
        "ids_max": LISTED_MAX_JOBS,
        "failures_min": FAILURES_MIN,
        "wait_s": LONG_WAIT_S,
    }
    return Query("diagnosing/blocked_keys", params, list)


def signals_query() -> Query[Any]:
    """Return the query for `about_signals`."""
    params = {
        "max_rows": SEPARATE_MAX,
        "keys_max": EXAMINED_MAX_KEYS,
        "late_max": SIGNAL_MAX_KEYS,
        "ids_max": LISTED_MAX_JOBS,
        "wait_s": SIGNAL_WAIT_S,
    }
    return Query("diagnosing/keys_awaiting_signals", params, list)


def about_signals(groups: list[Row]) -> Iterator[Finding]:
    """Report the workflows that keep other jobs from their keys while they wait for a signal."""
    for group in groups:
        signal = " or ".join(group["signals"])
        detail = f"{workflows.awaited_signal(group)['description']} Job {group['waiting_id']} "
        detail += "has waited for that key for over a minute."
        if others := group["workflows"] - 1:
            detail += f" The same goes for at least {quantity(others, 'more workflow')}."
        yield Finding(
            "key_awaits_signal",
            Severity.WARNING,
            f"Jobs wait behind the workflow {group['kind']}, which waits for the signal {signal}",
            detail,
            "They start when the workflow has ended. If one of them is meant to send the signal, "
            "it needs another key.",
            f"awa workflow show {group['job_id']}",
            subject=f"{group['kind']} {signal}",
            kind=group["kind"],
            job_id=group["job_id"],
        )


def about_halts(groups: list[Row]) -> Iterator[Finding]:
    """Report the keys of each cause together."""
    more = groups[0]["all_keys"] - sum(group["keys"] for group in groups) if groups else 0
    for group in groups:
        yield _about_cause(group)
    if more:
        yield Finding(
            "key_halted",
            Severity.PROBLEM,
            f"Failures have stopped {quantity(more, 'more key')}",
            "Later jobs of these keys wait.",
            "Fix the causes, and retry the first job of each key.",
            "awa job count 'is:sequential state:failed,retryable' --by cause",
            page="queues",
            subject="more",
        )


def _about_cause(group: Row) -> Finding:
    job_id = group["job_id"]
    kinds = group["kinds"]
    is_one = group["keys"] == 1
    keys = quantity(group["keys"], "key")
    behind = ("at least " if group["behind"] == BEHIND_MAX_JOBS else "") + quantity(group["behind"])
    detail = f"Jobs of the kind {some(kinds)} are sequential, so later jobs of the same key wait."
    # The message of an error may contain personal data, which must not reach a notice.
    if group["error"]:
        subject = "It" if is_one else f"The oldest is job {job_id}, which"
        detail += f" {subject} failed with {group['error']}."
    finding = partial(
        Finding,
        severity=Severity.PROBLEM,
        detail=detail,
        command=f"awa job show {job_id}",
        queues=tuple(group["queues"][:NAMES_MAX]),
        subject=group["cause"] if group["error"] else "",
        kind=kinds[0] if len(kinds) == 1 else None,
        job_id=job_id,
    )
    if group["reason"] == "handler":
        return finding(
            "key_awaits_handler",
            title=f"The handler of job {job_id} still runs after its attempt, with {behind} waiting"
            if is_one
            else f"Handlers that don't return block {keys}, with {behind} waiting",
            detail=f"A handler of the kind {some(kinds)} keeps its concurrency key until it has "
            "stopped, so later jobs of the same key wait.",
            next_step="Give the handler's network calls a timeout. To free the key now, restart "
            "the worker whose log names the job.",
        )
    terms, scope = _first_jobs(group)
    finding = partial(finding, search=" ".join(terms))
    if group["copied"]:
        scope += f"The retry leaves out {quantity(group['copied'])} that a rerun has copied. "
        terms = [" ".join([*terms, reruns.NOT_COPIED])]  # alone, it would look like an option
    retry = Command.of("bulk", "retry", *terms)
    if group["reason"] == "halted":
        return finding(
            "key_halted",
            title=f"Job {job_id} has failed and halted its key, with {behind} behind it"
            if is_one
            else f"Jobs that failed with one cause have halted {keys}, with {behind} behind them",
            next_step=f"{scope}To go on without a job, cancel or discard it. "
            f"Otherwise fix the cause, and run: {retry.plus('--dead-letters', 'include')}",
        )
    return finding(
        "key_blocked",
        title=f"Job {job_id} blocks its key after {quantity(group['failures'], 'failed attempt')}, "
        f"with {behind} behind it"
        if is_one
        else f"Jobs that keep failing with one cause block {keys}, with {behind} behind them",
        next_step=f"More workers won't help. {scope}To go on without a job, cancel it. "
        f"Otherwise fix the cause, and run: {retry}",
    )


def _first_jobs(group: Row) -> tuple[list[str], str]:
    """Return the search terms for the jobs that stop the keys, and a sentence if they're inexact.

    No term selects the retried jobs that others wait for, and RetryAfter stores no cause.
    """
    is_halted = group["reason"] == "halted"
    cause = f"cause:{group['cause']}"
    if is_halted and group["error"]:
        return ["is:halting", cause], ""
    terms = ["is:halting"] if is_halted else ["is:sequential", "state:retryable"]
    ids = "id:" + ",".join(map(str, group["job_ids"]))
    if group["keys"] <= LISTED_MAX_JOBS:
        return [*terms, ids], ""
    if not group["error"]:
        return [*terms, ids], f"This search selects the {LISTED_MAX_JOBS} oldest of these jobs. "
    scope = "This search selects all sequential jobs that failed as often with this cause. "
    return [*terms, cause, f"attempt:>={group['fewest_failures']}"], scope
