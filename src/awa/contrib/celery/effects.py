"""The effects of a task after its function has returned: results, parts of chords and next tasks.

The transport and the backend record these effects instead of writing them. The worker writes them
in the transaction that ends the attempt, so they happen once or not at all. If the application has
hooks, the task's process writes the effects in a separate transaction before the hooks run.

To *join* a complete chord is to publish its body or report its failure. A last part with hooks
publishes the body itself, in the context that its hooks have set up. A job does everything else.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from datetime import datetime
from types import FrameType
from typing import Any, Final, NamedTuple

import orjson
from psycopg import Rollback

from awa.contrib.celery.messages import BODY, KEY
from awa.core import json
from awa.core.db import run
from awa.core.db.arrays import json_array
from awa.core.db.run import Connection
from awa.core.engine.inserting.enqueue import CHUNK_JOBS, enqueue_many
from awa.core.engine.observing import metrics
from awa.core.tasks.prepare import NewJob

JOIN_CHORD: Final = "celery.join_chord"
REPORT_END: Final = "celery.report_end"
_NO_LIMITS: Final = nullcontext()
_PART_COLUMNS: Final = "group_ids task_ids job_ids places states values"


class Result(NamedTuple):
    """The state of a task, encoded by the backend. None in `keep_s` means forever."""

    state: str
    value: bytes
    keep_s: float | None


class Part(NamedTuple):
    """The outcome of a task in a chord's header."""

    place: int | None
    state: str
    value: bytes


class Wait(NamedTuple):
    """The time that a task has chosen for its retry. A breaker never starts the job earlier."""

    seconds: float
    is_pacing: bool  # there was no exception, so the task has only asked for a pause


class RetryChange(NamedTuple):
    """The changes that a retry makes to its job. None means unchanged."""

    args: str | None
    queue: str | None
    priority: int | None


class CompleteChord(NamedTuple):
    """A chord whose parts have all succeeded."""

    group_id: str
    body: list[Any]
    parts: Sequence[Any]


@dataclass(slots=True)
class Effects:
    """The effects of one attempt."""

    queue: str = ""
    is_repeated: bool = False  # the job has had an attempt before
    jobs: list[NewJob] = field(default_factory=list)
    results: dict[str, Result] = field(default_factory=dict)
    parts: dict[tuple[str, str], Part] = field(default_factory=dict)  # by group id and task id
    bodies: dict[str, list[Any]] = field(default_factory=dict)  # of these chords, encoded
    sizes: dict[str, tuple[int | None, int]] = field(default_factory=dict)  # set and added
    joined: str | None = None  # the chord whose body is among the jobs
    joins: dict[str, Effects] = field(default_factory=dict)  # written if a part completes the chord
    retry: RetryChange | None = None
    task_id: str | None = None  # of the task that the job of a schedule continues as
    owner_id: int | None = None  # the job that the results belong to, if it is another one
    continues: str | None = None  # the id of a task with hooks, if `jobs` are its next tasks
    unreported: tuple[str, bool] | None = None  # a task id, and whether it has retried itself
    earlier: Effects | None = None  # from before the hooks, if writing them has raised an error
    written: Effects | None = None  # before the hooks; kept in case a failover loses them
    reported: str | None = None  # the state that was committed together with these effects

    def is_empty(self) -> bool:
        """Return whether there is nothing to write."""
        if self.earlier or self.written:
            return False
        has_rows = self.results or self.jobs or self.parts or self.sizes
        return not (has_rows or self.is_repeated or self.joined or self.retry or self.unreported)

    def postponed(self) -> Effects:
        """Return new effects that write these first.

        These may be committed already, and their next tasks are then left out. Tasks that the
        hooks publish afterwards must not be left out with them.
        """
        earlier = replace(self, is_repeated=False, written=None)
        return Effects(self.queue, self.is_repeated, earlier=earlier)

    async def write_all(
        self,
        conn: Connection,
        by_job: Mapping[int, Effects],
        unjoined: list[CompleteChord] | None = None,
    ) -> None:
        """Write the effects of the attempts that this transaction has ended.

        Successful chords are added to `unjoined` if it is given, and otherwise get a job.
        """
        if lost := await _lost_effects(conn, by_job):
            await self.write_all(conn, lost)
        if repeated := [job_id for job_id, effects in by_job.items() if effects.is_repeated]:
            await run.count(conn, "celery/drop_failures", {"job_ids": repeated})
        if earlier := {
            job_id: replace(later.earlier, owner_id=later.owner_id)
            for job_id, later in by_job.items()
            if later.earlier
        }:
            await self.write_all(conn, earlier)
        results = {
            task_id: (task_id, effects.owner_id or job_id, *result)
            for job_id, effects in by_job.items()
            for task_id, result in effects.results.items()
        }
        await store_results(conn, list(results.values()), is_final=True)
        if retries := [
            (job_id, *effects.retry) for job_id, effects in by_job.items() if effects.retry
        ]:
            columns = _columns("job_ids args queues priorities", retries)
            await run.count(conn, "celery/change_retries", columns)
        if named := [
            (job_id, effects.task_id) for job_id, effects in by_job.items() if effects.task_id
        ]:
            await run.count(conn, "celery/name_tasks", _columns("job_ids task_ids", named))
        if joined := [effects.joined for effects in by_job.values() if effects.joined]:
            await run.count(conn, "celery/end_joins", {"group_ids": joined})
        publishing = await _not_continued(conn, by_job)
        if ends := [
            (job_id, *effects.unreported)
            for job_id, effects in by_job.items()
            if effects.unreported
        ]:
            columns = _columns("job_ids task_ids are_retried", ends)
            await run.count(conn, "celery/end_hooks", columns)
        await size_chords(conn, {k: v for effects in publishing for k, v in effects.sizes.items()})
        await _end_parts(conn, by_job, unjoined)
        if not unjoined:  # the metrics would count jobs that are rolled back
            await publish(conn, [job for effects in publishing for job in effects.jobs])


class Claim(NamedTuple):
    """Identifies an attempt. A position alone may belong to another job after a failover."""

    runtime_id: str
    claim_no: int
    position: int


@dataclass(slots=True)
class Running:
    """The attempt that runs in this context."""

    database: Any  # the `Database` of its job
    effects: Effects
    job_id: int | None = None
    claim: Claim | None = None  # None if the job has already ended
    task_id: str | None = None
    retries: int = 0
    group_id: str | None = None
    is_probe: bool = False  # of a circuit breaker
    is_recording: bool = True  # false while the task's function or its hooks run
    is_in_function: bool = False
    has_hooks: bool = False
    headers: dict[str, Any] | None = None  # the custom headers of a chord's part with hooks
    has_succeeded: bool = False  # only known with hooks, which can't change that
    cause: BaseException | None = None  # what the function has raised, or has passed to `retry`
    frames: list[FrameType] = field(default_factory=list)  # of what the function has raised
    wait: Wait | None = None  # the time that the task has passed to `retry`
    publishes_elsewhere: bool = False  # the next tasks go to another broker, and can't wait
    retry: NewJob | None = None  # the message that `self.retry` has published
    has_retried: bool = False  # also true if that message went to another broker
    limits: AbstractContextManager[None] = _NO_LIMITS  # around the task's function

    def takes_as_retry(self, job: NewJob) -> bool:
        """Keep a message if it is the retry of this task."""
        meta = job.options["metadata"][KEY]
        if self.retry is None and meta["id"] == self.task_id:
            self.retry = job if meta.get("retries", 0) > self.retries else None
        return self.retry is job

    def end_hooks(self, *, has_retried_quietly: bool = False) -> None:
        """Arrange for the attempt's final outcome to replace the report from `write_effects`."""
        if (self.has_hooks or has_retried_quietly) and self.task_id and self.claim is not None:
            self.effects.unreported = self.task_id, has_retried_quietly

    async def write_effects(
        self, conn: Connection, state: str, unjoined: list[CompleteChord] | None = None
    ) -> bool:
        """Write the effects before the attempt ends, and return whether they are committed.

        They aren't if the attempt has lost its job, or if a successful chord is added to
        `unjoined`, because its body must be committed together with its last part.
        """
        assert self.job_id is not None
        report = {
            "job_id": self.job_id,
            "task_id": self.task_id,
            "state": self._reported(state),
            "retry": None if self.retry is None or self.is_probe else _job_as_text(self.retry),
        }
        is_owned = True
        async with conn.transaction():
            # A hook can store another state. Check the previous report before this one replaces it.
            if lost := await _lost_effects(conn, {self.job_id: self.effects}):
                await self.effects.write_all(conn, lost)
            if self.effects.is_repeated:  # early, because it also forgets earlier reports
                await run.count(conn, "celery/drop_failures", {"job_ids": [self.job_id]})
            if self.claim is not None:
                params = report | self.claim._asdict()
                is_owned = bool(await run.tuples(conn, "celery/begin_hooks", params))
            if not is_owned:
                raise Rollback
            effects = replace(self.effects, is_repeated=False, written=None)
            await effects.write_all(conn, {self.job_id: effects}, unjoined)
            if unjoined:
                raise Rollback
        return not unjoined and is_owned

    def note_written(self, state: str) -> None:
        """Stop recording after `write_effects`. The attempt's end checks that nothing is lost."""
        written = replace(self.effects, reported=self._reported(state))
        self.effects = Effects(written.queue)
        if self.claim is not None and not written.is_empty():
            self.effects.written = written
        self.is_recording = False

    def _reported(self, state: str) -> str:
        return "SUCCESS" if self.has_succeeded else state


RUNNING: Final[ContextVar[Running | None]] = ContextVar("awa_celery_running", default=None)


@contextmanager
def running(attempt: Running) -> Iterator[Running]:
    """Record the effects of the block."""
    token = RUNNING.set(attempt)
    try:
        yield attempt
    finally:
        RUNNING.reset(token)
        attempt.is_recording = False  # for threads that have a copy of the context


async def publish(conn: Connection, jobs: Sequence[NewJob], *, alone: bool = False) -> None:
    """Add the jobs of tasks. `alone` means that the caller has no open transaction."""
    for first in range(0, len(jobs), CHUNK_JOBS):
        chunk = jobs[first : first + CHUNK_JOBS]
        params: dict[str, Any] = {
            "args": json_array([job.args_json for job in chunk]),
            "options": json.dumps([job.options for job in chunk]).decode(),
        }
        if alone and len(chunk) == 1 and conn not in run.needs_transaction:
            options = chunk[0].options
            params["queue"] = "" if "run_at" in options else options["queue"]
            await run.frequent_tuples(conn, "celery/publish_alone", params)
        else:
            await run.tuples(conn, "celery/publish", params)
    for queue, count in Counter(job.options["queue"] for job in jobs).items():
        metrics.INSERTED.add(count, queue)


async def store_results(conn: Connection, rows: Sequence[Sequence[Any]], *, is_final: bool) -> None:
    """Store rows of a task id, a job id and the fields of a `Result`."""
    if rows:
        columns = _columns("task_ids job_ids states values keep_s", rows)
        await run.tuples(conn, "awa.celery_store", {"is_final": is_final, **columns})


async def size_chords(conn: Connection, sizes: Mapping[str, tuple[int | None, int]]) -> None:
    """Set the sizes of chords, and add to them."""
    if sizes:
        rows = [(group_id, *size) for group_id, size in sizes.items()]
        await run.tuples(conn, "awa.celery_size_chords", _columns("group_ids sizes added", rows))


async def end_part(conn: Connection, group_id: str, task_id: str, part: Part) -> Sequence[Any]:
    """Record the part of a task that had no job. Returns a row if that completes its chord."""
    columns = _columns(_PART_COLUMNS, [(group_id, task_id, 0, *part)])
    return await run.tuples(conn, "awa.celery_end_parts", columns)


def job_from_text(text: str) -> NewJob:
    """Return the retry that `Running.write_effects` has stored."""
    args_json, options = orjson.loads(text)
    if "run_at" in options:
        options["run_at"] = datetime.fromisoformat(options["run_at"])
    return NewJob(args_json.encode(), options)


def _job_as_text(job: NewJob) -> str:
    return json.dumps([job.args_json.decode(), job.options]).decode()


async def _lost_effects(conn: Connection, by_job: Mapping[int, Effects]) -> dict[int, Effects]:
    """Return the effects from before the hooks that an asynchronous failover has lost."""
    written = {job_id: effects.written for job_id, effects in by_job.items() if effects.written}
    if written:
        states = [(job_id, effects.reported) for job_id, effects in written.items()]
        columns = _columns("job_ids states", states)
        for (job_id,) in await run.tuples(conn, "celery/still_reported", columns):
            del written[job_id]
    return written


async def _not_continued(conn: Connection, by_job: Mapping[int, Effects]) -> list[Effects]:
    """Return the effects, except for tasks whose earlier attempt has published their successors."""
    asking = {
        job_id: effects.continues
        for job_id, effects in by_job.items()
        if effects.continues and effects.jobs
    }
    if asking:
        columns = _columns("job_ids task_ids", list(asking.items()))
        for (job_id,) in await run.tuples(conn, "celery/continue", columns):
            del asking[job_id]
    return [effects for job_id, effects in by_job.items() if job_id not in asking]


async def _end_parts(
    conn: Connection, by_job: Mapping[int, Effects], unjoined: list[CompleteChord] | None
) -> None:
    """Record the parts, and arrange the join of each chord that they complete."""
    parts = {
        ids: (*ids, effects.owner_id or job_id, *part)
        for job_id, effects in by_job.items()
        for ids, part in effects.parts.items()
    }
    if not parts:
        return
    columns = _columns(_PART_COLUMNS, list(parts.values()))
    complete = await run.tuples(conn, "awa.celery_end_parts", columns)
    last = {group_id: effects for effects in by_job.values() for group_id in effects.bodies}
    for_jobs = []
    for group_id, failed_id in complete:
        effects = last[group_id]
        if failed_id is None and group_id in effects.joins:
            join = effects.joins[group_id]
            assert join.owner_id is not None
            await join.write_all(conn, {join.owner_id: join})
        elif failed_id is not None or unjoined is None:
            for_jobs.append((group_id, failed_id))
        else:
            rows = await run.tuples(conn, "celery/parts", {"group_id": group_id}, binary=True)
            unjoined.append(CompleteChord(group_id, effects.bodies[group_id], rows))
    await _enqueue_joins(conn, for_jobs, last)


async def _enqueue_joins(
    conn: Connection, complete: Sequence[tuple[str, str | None]], last: Mapping[str, Effects]
) -> None:
    joins = []
    for group_id, failed_id in complete:
        effects = last[group_id]
        args = {"group_id": group_id, "failed_id": failed_id, BODY: effects.bodies[group_id]}
        options = {"kind": JOIN_CHORD, "queue": effects.queue, "priority": 1}
        joins.append(NewJob(json.dumps(args), options))
    if joins:
        added = zip(complete, await enqueue_many(conn, joins), strict=True)
        if errors := [(group_id, job.job_id) for (group_id, failed), job in added if failed]:
            await run.count(conn, "celery/note_error_jobs", _columns("group_ids job_ids", errors))


def _columns(names: str, rows: Sequence[Sequence[Any]]) -> dict[str, list[Any]]:
    return dict(zip(names.split(), map(list, zip(*rows, strict=True)), strict=True))
