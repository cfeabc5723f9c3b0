"""Claim jobs of a queue for a runtime."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import starmap
from typing import Any, NamedTuple
from uuid import UUID

import orjson

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import AwaError, DatabaseError
from awa.core.options import SEQUENTIAL_KEY
from awa.core.support.objects import create_all


@dataclass(slots=True)  # not frozen, which would make creating it slower
class ClaimedJob:
    """A claimed job. (lane_id, claim_no, lane_seq) identifies the attempt.

    `args` is JSON text, and times are seconds since 1970. They are converted only on access,
    because a worker claims tens of thousands of jobs per second.
    """

    job_id: int
    lane_id: int
    claim_no: int
    lane_seq: int
    queue: str
    priority: int
    kind: str
    args: str
    attempt: int
    max_attempts: int
    tags: list[str] | None
    metadata: dict[str, Any] | None
    errors: list[dict[str, Any]] | None
    run_at_s: float
    created_at_s: float
    ready_at_s: float
    claimed_at_s: float
    deadline_at_s: float | None

    @property
    def sequential(self) -> object:
        """The job's option `sequential`: True, "continue", or None."""
        return self.metadata.get(SEQUENTIAL_KEY) if isinstance(self.metadata, dict) else None

    @property
    def run_at(self) -> datetime:
        """The time at which the job was due."""
        return datetime.fromtimestamp(self.run_at_s, UTC)

    @property
    def created_at(self) -> datetime:
        """The time at which the job was enqueued."""
        return datetime.fromtimestamp(self.created_at_s, UTC)

    @property
    def ready_at(self) -> datetime:
        """The time at which the job entered its current lane."""
        return datetime.fromtimestamp(self.ready_at_s, UTC)

    @property
    def claimed_at(self) -> datetime:
        """The time at which this attempt began."""
        return datetime.fromtimestamp(self.claimed_at_s, UTC)

    @property
    def deadline_at(self) -> datetime | None:
        """The time at which this attempt must end, or None."""
        return (
            None if self.deadline_at_s is None else datetime.fromtimestamp(self.deadline_at_s, UTC)
        )


class ClaimThrottle(NamedTuple):
    """A limit reduced the claim. `why` is rule, or a queue limit: busy, max_running or rate.

    `again_s` is the time until the next claim is worthwhile; None means until an attempt has ended.
    """

    why: str
    again_s: float | None


class Claimed(NamedTuple):
    """The result of a claim. `more` means that there were no jobs, but that another claim may find
    some at once. `locked` means that a later claim may find jobs without a notification, usually
    because other sessions have locked them.
    """

    jobs: list[ClaimedJob]
    more: bool
    throttle: ClaimThrottle | None = None
    locked: bool = False


class OwnKinds(NamedTuple):
    """Restricts a claim to `kinds`. In the lanes of `read_to`, they begin at that position."""

    kinds: list[str]
    read_to: Mapping[int, int]


class UnconfirmedClaim(DatabaseError):
    """A claim was committed, but may not be durable. Its jobs must be handed back."""


async def claim(
    conn: Connection,
    queue: str,
    limit: int,
    runtime_id: UUID,
    deadline_s: float | None = None,
    *,
    used_numbers: Mapping[int, int] | None = None,
    is_contended: bool = False,
    only: OwnKinds | None = None,
) -> Claimed:
    """Claim up to `limit` jobs, and return once the claim is durable.

    `used_numbers` has the runtime's latest claim number for each lane. If the queue `is_contended`,
    the claim releases its locks first, and waits for the disk in a second call. No transaction may
    be open then.

    Raises RuntimeGone if the runtime isn't alive.
    """
    params = {
        "queue": queue,
        "max_jobs": limit,
        "runtime_id": runtime_id,
        "deadline_s": deadline_s,
        "kinds": None if only is None else only.kinds,
        "read_to": None if only is None else _json_by_lane(only.read_to),
        "used_numbers": _json_by_lane(used_numbers or {}),
        "confirms_later": is_contended,
    }
    claimed = _read_rows(await run.frequent_tuples(conn, "engine/claim", params))
    if is_contended and claimed.jobs:
        await _confirm(conn, runtime_id, claimed.jobs[0])
    return claimed


def _json_by_lane(numbers: Mapping[int, int]) -> str:
    return orjson.dumps(numbers, option=orjson.OPT_NON_STR_KEYS).decode()


def _read_rows(rows: Sequence[tuple[Any, ...]]) -> Claimed:
    """Separate the jobs from the note that `awa.claim` may return as its last row."""
    if not rows or rows[-1][0] is not None:
        return Claimed(create_all(starmap(ClaimedJob, rows)), more=False)
    last = dict(zip(ClaimedJob.__match_args__, rows[-1], strict=True))
    if last["kind"] is None:
        return Claimed([], more=True)
    jobs = create_all(starmap(ClaimedJob, rows[:-1]))
    if last["kind"] == "locked":
        return Claimed(jobs, more=False, locked=True)
    until_s = last["run_at_s"]
    again_s = None if until_s is None else until_s - last["claimed_at_s"]
    return Claimed(jobs, more=False, throttle=ClaimThrottle(last["kind"], again_s))


async def _confirm(conn: Connection, runtime_id: UUID, job: ClaimedJob) -> None:
    """Wait until the claim of this job is durable. After any error, its outcome is unknown."""
    params = {
        "runtime": runtime_id,
        "lane": job.lane_id,
        "claim_no": job.claim_no,
        "seq": job.lane_seq,
    }
    try:
        ((exists,),) = await run.frequent_tuples(conn, "awa.confirm_claim", params)
    except AwaError as problem:
        raise UnconfirmedClaim(f"a claim couldn't be confirmed: {problem.message}") from problem
    if not exists:
        raise UnconfirmedClaim("the database has lost a claim before its jobs started")
