"""Compare the log of the handlers with the database. Each check yields the violations of one row."""

import re
from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from itertools import pairwise

import psycopg
from psycopg.rows import namedtuple_row

from tests.conventions.walk import ROOT
from tests.guarantees import app, log

PAGE = ROOT / "docs" / "reference" / "guarantees.md"
JOBS = """
    SELECT id || '-' || (extract(epoch FROM created_at) * 1e6)::bigint AS key, kind, state::text,
           (args ->> 'number')::int AS number, awa.result_of(id) AS result,
           errors -> -1 ->> 'kind' AS error
      FROM awa.jobs
"""
SINGLE_ATTEMPT_KINDS = ("once", "bare_once", "slow_once")
INTERRUPTIONS = ("RuntimeLost", "Stranded", "WorkerLostError")


@dataclass
class Evidence:
    """The log and the jobs after a fault. `entries` may lack the void entries."""

    entries: list[log.Entry]
    started_keys: set[str]
    jobs: dict
    bookings: Counter
    operation: dict
    may_interrupt: bool

    @classmethod
    def gather(cls, url, operation, *, may_interrupt):
        with psycopg.connect(url, row_factory=namedtuple_row) as conn:
            jobs = {job.key: job for job in conn.execute(JOBS)}
            bookings = Counter(row.number for row in conn.execute("TABLE bookings"))
        entries = log.read()
        started = {entry.key for entry in entries if entry.event in ("start", "celery")}
        return cls(entries, started, jobs, bookings, operation, may_interrupt)

    def logged(self, events, *kinds):
        """Return the entries with one of these events and kinds. There must be some."""
        entries = [
            entry
            for entry in self.entries
            if entry.event in events.split() and (entry.kind in kinds or not kinds)
        ]
        assert entries, f"the workload has logged no {events} of {kinds}"
        return entries

    def stored(self, *kinds):
        jobs = [job for job in self.jobs.values() if job.kind in kinds]
        assert jobs, f"the workload has stored no {kinds}"
        return jobs


def no_lost_job(evidence):
    for entry in evidence.logged("enqueued"):
        if entry.key not in evidence.jobs:
            yield f"lost: {entry}"
    for job in evidence.jobs.values():
        if job.kind.startswith(("awa.", "celery.")):
            continue
        if job.state == "completed":
            if job.key not in evidence.started_keys:
                yield f"completed without running: {job}"
            if isinstance(job.result, str) and job.result != job.key:
                yield f"has the result of another job: {job}"
        elif not _may_stay_incomplete(job, evidence):
            yield f"not completed: {job}"


def _may_stay_incomplete(job, evidence):
    if job.kind in (*SINGLE_ATTEMPT_KINDS, "first", "second"):
        return evidence.may_interrupt and job.error in INTERRUPTIONS
    return (job.kind, job.error) == ("parent", "TerminalError") or job.kind in ("unwanted", "flood")


def single_attempt(evidence):
    yield from _repeated(entry.key for entry in evidence.logged("start", *SINGLE_ATTEMPT_KINDS))


def strict_order(evidence):
    entries = evidence.logged("start end", "ordered")
    for account in range(app.ACCOUNTS):
        of_account = [entry for entry in entries if entry.number % app.ACCOUNTS == account]
        for earlier, later in pairwise(of_account):
            if earlier.number > later.number:
                yield f"{later} follows {earlier}"
        yield from _above_limit(of_account, 1)


def limits(evidence):
    yield from _above_limit(evidence.logged("start end", "keyed"), app.KEY_LIMIT)
    yield from _above_limit(evidence.logged("start end", "limited"), app.QUEUE_LIMIT)
    yield from _above_rate(evidence.logged("start", "rated"), app.RATE_PER_S)
    yield from _above_quota(evidence.logged("start", "weighed"), app.QUOTA_PER_S)
    yield from _started_in_pause(evidence.logged("start paused resumed", "blocking"))


def _above_rate(starts, per_second):
    """Yield the starts that exceed a rate. It counts claims, whose commits a fault may delay."""
    starts = sorted(starts, key=lambda entry: entry.claimed_s)
    for earlier, later in zip(starts, starts[per_second:], strict=False):
        if round(later.claimed_s - earlier.claimed_s, 6) < 1:
            yield f"more than {per_second} jobs in the second before {later}"


def _above_quota(starts, per_second):
    """Yield the starts that exceed a quota. Like a rate, it counts claims."""
    for last in starts:
        period = [one for one in starts if 0 <= round(last.claimed_s - one.claimed_s, 6) < 1]
        if sum(app.cost_of(one.number) for one in period) > per_second:
            yield f"a cost of more than {per_second} in the second before {last}"


def _started_in_pause(entries):
    is_paused = False
    for entry in entries:
        if entry.event != "start":
            is_paused = entry.event == "paused"
        elif is_paused:
            yield f"started in a paused queue: {entry}"


def _above_limit(entries, limit):
    """Yield the starts that exceed a limit. A handler without an end was killed."""
    ended = {(entry.key, entry.claimed_s) for entry in entries if entry.event == "end"}
    running = set()
    for entry in entries:
        attempt = entry.key, entry.claimed_s
        if entry.event == "end":
            running.discard(attempt)
        elif attempt in ended:
            running.add(attempt)
            if len(running) > limit:
                yield f"{len(running)} jobs run at {entry}"


def unique_jobs(evidence):
    entries = evidence.logged("enqueued start", "unique")
    yield from _ambiguous((entry.number, entry.key) for entry in entries)


def ticks(evidence):
    yield from _ambiguous(
        (str(entry.value), entry.key) for entry in evidence.logged("start", "tick")
    )


def steps(evidence):
    uses_of_tokens = evidence.logged("start", "order", "charge")
    yield from _ambiguous((entry.number, entry.value) for entry in uses_of_tokens)
    orders = _numbers(evidence.stored("order"))
    yield from _differences("bookings", orders, evidence.bookings)
    yield from _differences("children", orders, _numbers(evidence.stored("charge")))


def follow_ups(evidence):
    entries = evidence.logged("start", "follower")
    yield from _ambiguous((entry.number, entry.key) for entry in entries)
    parents = _numbers(evidence.stored("parent"))
    yield from _differences("follow-ups", parents, _numbers(evidence.stored("follower")))


def celery(evidence):
    yield from _repeated((entry.value, entry.number) for entry in evidence.logged("celery"))
    successors = _numbers(evidence.stored("second"))
    yield from _repeated(successors.elements())
    for job in evidence.stored("first"):
        if job.state == "completed" and job.number not in successors:
            yield f"the chain has stopped after {job}"


def reported_changes(evidence):
    for entry in evidence.logged("cancelled"):
        if evidence.jobs[entry.key].state != "cancelled":
            yield f"no longer cancelled: {entry}"
    cancelled = sum(job.state == "cancelled" for job in evidence.stored("unwanted"))
    if cancelled != evidence.operation["processed"]:
        yield f"{cancelled} jobs are cancelled by {evidence.operation}"


def cancellations(evidence):
    """The workload's only retry was requested before its cancellation."""
    for entry in evidence.logged("cancelled"):
        if entry.key in evidence.started_keys:
            yield f"started without a later retry or undo: {entry}"


def holds(evidence):
    """The flood was held before the workers started, until its cancellation reached it."""
    for entry in evidence.logged("held start", "flood"):
        if entry.event == "start":
            yield f"started although it was held: {entry}"
    for job in evidence.stored("flood"):
        if job.state != "cancelled":
            yield f"missed by its operation: {job}"


def _numbers(jobs):
    return Counter(job.number for job in jobs)


def _repeated(values):
    return [
        f"{value} occurs {times} times" for value, times in Counter(values).items() if times > 1
    ]


def _ambiguous(pairs):
    values = defaultdict(set)
    for name, value in pairs:
        values[name].add(value)
    return [f"{name} has the values {found}" for name, found in values.items() if len(found) > 1]


def _differences(what, expected, actual):
    if expected != actual:
        yield f"{what}: missing {dict(expected - actual)}, extra {dict(actual - expected)}"


CHECKS = {
    "No lost job": no_lost_job,
    "A single attempt": single_attempt,
    "Strict order": strict_order,
    "Limits": limits,
    "Unique jobs": unique_jobs,
    "Ticks": ticks,
    "Steps": steps,
    "Follow-ups": follow_ups,
    "Celery": celery,
    "What an operation has reported": reported_changes,
    "Cancellations": cancellations,
    "Holds": holds,
}


def documented_cells():
    """Return the table of the manual, by guarantee and fault."""
    table = re.search(r"^\| guarantee \|.*?\n\n", PAGE.read_text(), re.M | re.S)[0]
    (_, *faults), _, *rows = (line.strip("| ").split(" | ") for line in table.strip().splitlines())
    return {guarantee: dict(zip(faults, cells, strict=True)) for guarantee, *cells in rows}


def violations(evidence, fault, void):
    """Return the violations of each guarantee that the manual doesn't allow for this fault."""
    found = {}
    for guarantee, cells in documented_cells().items():
        entries = evidence.entries
        if cells[fault] != "holds":
            entries = [entry for entry in entries if not void.covers(entry)]
        if problems := list(CHECKS[guarantee](replace(evidence, entries=entries))):
            found[guarantee] = problems
    return found
