"""Read and write the journals of a worker's workflows, in batches.

Requests accumulate while the previous batch is in flight. So a lone workflow never waits for a
batch to fill, and batches grow under load.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from contextvars import Context
from copy import deepcopy
from dataclasses import replace
from datetime import datetime
from typing import Any, Final, NamedTuple, Protocol
from uuid import UUID

from psycopg.errors import LockNotAvailable

from awa.core import json
from awa.core.db import run
from awa.core.db.arrays import int4_array, int8_array, json_array
from awa.core.db.errors import is_lost_connection, is_transient, is_unstorable
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Connection
from awa.core.engine.inserting.enqueue import CHUNK_BYTES, CHUNK_JOBS, SMALL_JOB_BYTES, chunks
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError, Conflict
from awa.core.options import Options
from awa.core.support.waiting import Backoff
from awa.core.tasks.prepare import NewJob
from awa.workflows.journal import Entry, Journal, Signal, children_in_order, load_journals
from awa.workflows.running.ancestor_keys import refuse_ancestor_keys
from awa.workflows.running.cancel_jobs import with_published_options

BATCH_MAX_WORKFLOWS: Final = 500
# A fan-out with more children has a transaction of its own, so that it delays no other workflow.
BATCH_MAX_CHILDREN: Final = 2_000
# With these pauses, a call is repeated for about half a minute before it costs an attempt.
CALL_MAX_TRIES: Final = 12
PAUSE_FIRST_S: Final = 0.05
PAUSE_MAX_S: Final = 5.0
_RARE: Final = ("classes", "compensates", "notes")
_OPTIONAL: Final = ("wake_at_s", "signal_id", "child_count")


class Owner(NamedTuple):
    """An attempt of a workflow. Only the open one can write to the journal, and only while that
    has the `latest_keys` which the attempt has recorded.
    """

    runtime_id: UUID
    job_id: int
    lane_id: int
    claim_no: int
    lane_seq: int
    latest_keys: tuple[str, ...] = ()


class Recorded(NamedTuple):
    """The attempts that had ended, and the id of each workflow's latest signal."""

    lost: set[Owner]
    latest_signals: dict[int, int]


class RunnableStep(Protocol):
    """An inline step as a store sees it. The store of a test may replace its function."""

    function: Callable[..., Any]
    is_async: bool
    takes_transaction: bool


class Store(Protocol):
    """Where an attempt reads and writes its journal."""

    now: datetime | None
    """Timers up to this time count as expired."""
    verifies: bool
    """Replay after every step, to find code that isn't deterministic."""
    ends_children: bool
    """Children end as soon as they are recorded."""

    def continues_at_once(self) -> bool:
        """Empty the journal if `continue_as_new` goes on in the same attempt, and return that."""

    async def load(self, job_id: int, max_bytes: int) -> Journal: ...

    async def record(self, owner: Owner, entries: Sequence[Entry]) -> int | None:
        """Add entries. Returns the id of the workflow's latest signal, if it has one."""

    async def remove(self, owner: Owner, key: str) -> None: ...

    async def poll_signals(
        self, owner: Owner, names: list[str], known_ids: list[int], ends_after_s: float | None
    ) -> list[Signal] | None: ...

    async def ended_at(self, job_ids: Sequence[int]) -> Mapping[int, float]: ...

    def run(
        self, owner: Owner, entry: Entry, step: RunnableStep, call: Callable[..., Awaitable[None]]
    ) -> Awaitable[int | None]:
        """Await `call`, which gives the entry its value. For a step with a transaction, pass one,
        and `record` the entry in it.
        """


class _Batches[Q, R]:
    """Sends requests together."""

    def __init__(self, send: Callable[[list[Q]], Awaitable[Sequence[R]]]) -> None:
        self._send = send
        self._waiting: deque[tuple[Q, asyncio.Future[R], float]] = deque()
        self._sender: asyncio.Task[None] | None = None

    def submit(self, request: Q, weight: float = 0) -> asyncio.Future[R]:
        """Return the response to a request, which is dropped if the caller is cancelled early.

        `weight` is how much of a batch the request takes, up to 1.
        """
        loop = asyncio.get_running_loop()
        self._waiting.append((request, response := loop.create_future(), weight))
        if self._sender is None or self._sender.done():
            self._sender = loop.create_task(self._run(), name="awa-journals", context=Context())
        return response

    async def _run(self) -> None:
        while self._waiting:
            batch = []
            room = 1.0
            while self._waiting and room > 0:
                request, response, weight = self._waiting.popleft()
                batch.append((request, response))
                room -= max(weight, 1 / BATCH_MAX_WORKFLOWS)
            await self._respond(batch)

    async def _respond(self, batch: list[tuple[Q, asyncio.Future[R]]]) -> None:
        pause = Backoff(PAUSE_FIRST_S, PAUSE_MAX_S)
        for tries in range(1, CALL_MAX_TRIES + 1):
            if not (batch := [pair for pair in batch if not pair[1].done()]):
                return
            try:
                results = await self._send([request for request, _ in batch])
            except Exception as problem:
                if tries < CALL_MAX_TRIES and _is_retryable(problem):
                    await asyncio.sleep(pause.advance())
                elif len(batch) > 1 and isinstance(problem, AwaError) and is_unstorable(problem):
                    await self._respond(batch[: len(batch) // 2])
                    await self._respond(batch[len(batch) // 2 :])
                else:
                    for _, response in batch:
                        if not response.done():
                            response.set_exception(problem)
                continue
            for (_, response), result in zip(batch, results, strict=True):
                if not response.done():
                    response.set_result(result)


def _is_retryable(problem: Exception) -> bool:
    return is_lost_connection(problem) or is_transient(problem)


class DatabaseStore:
    """The journals in a database. `transaction` opens an `awa.Transaction` on a connection."""

    ends_children = False

    def __init__(
        self,
        pool: Pool,
        transaction: Callable[[Connection], AbstractAsyncContextManager[object]],
        *,
        now: datetime | None = None,
        verifies: bool = False,
    ) -> None:
        self.now = now
        self.verifies = verifies
        self._pool = pool
        self._transaction = transaction
        self._loads = _Batches(self._load_all)
        self._records = _Batches(self._record_all)
        self._removals = _Batches(self._remove_all)

    def continues_at_once(self) -> bool:
        """Return False: the end of the attempt replaces the journal."""
        return False

    async def load(self, job_id: int, max_bytes: int) -> Journal:
        """Return the journal of a workflow."""
        return await self._loads.submit((job_id, max_bytes))

    async def _load_all(self, requests: list[tuple[int, int]]) -> list[Journal]:
        async with connection(self._pool) as conn:
            journals = await load_journals(conn, dict(requests), self.now)
        loaded = [journals[job_id] for job_id, _ in requests]
        # A replay changes its journal, so two attempts of the same job can't share one.
        return loaded if len(journals) == len(loaded) else [deepcopy(journal) for journal in loaded]

    async def ended_at(self, job_ids: Sequence[int]) -> Mapping[int, float]:
        """Return when these jobs have ended, unless they have been deleted."""
        async with connection(self._pool) as conn:
            rows = await run.tuples(conn, "workflows/ended_at", {"ids": int8_array(list(job_ids))})
        return {job_id: ended_s for job_id, ended_s in rows}  # noqa: C416 -- rows have no length

    async def record(self, owner: Owner, entries: Sequence[Entry]) -> int | None:
        """Add entries and their children, all or none. Raises Conflict if the attempt has ended."""
        await refuse_ancestor_keys(self._pool, owner.job_id, entries)
        entries = await with_published_options(self._pool, entries)
        jobs = [job for entry in entries for job in entry.jobs]
        if len(jobs) > BATCH_MAX_CHILDREN or (weight := _weight(entries)) > 1:
            async with connection(self._pool) as conn, conn.transaction():
                latest = await _record_last(conn, owner, await _with_children(conn, entries))
        else:
            latest = _latest_signal(owner, await self._records.submit((owner, entries), weight))
        for queue, count in Counter(job.options["queue"] for job in jobs).items() if jobs else ():
            metrics.INSERTED.add(count, queue)
        return latest

    async def _record_all(self, requests: list[tuple[Owner, Sequence[Entry]]]) -> list[Recorded]:
        recorded = {}
        async with connection(self._pool) as conn:
            for runtime_id in {owner.runtime_id for owner, _ in requests}:
                batch = [request for request in requests if request[0].runtime_id == runtime_id]
                recorded[runtime_id] = await record_steps(conn, batch)
        return [recorded[owner.runtime_id] for owner, _ in requests]

    async def remove(self, owner: Owner, key: str) -> None:
        """Remove an entry, even if the attempt has ended."""
        await self._removals.submit((owner.job_id, key))

    async def _remove_all(self, requests: list[tuple[int, str]]) -> list[None]:
        ids, keys = zip(*requests, strict=True)
        async with connection(self._pool) as conn:
            await run.count(
                conn, "workflows/remove_entries", {"ids": int8_array(ids), "keys": list(keys)}
            )
        return [None] * len(requests)

    async def poll_signals(
        self, owner: Owner, names: list[str], known_ids: list[int], ends_after_s: float | None
    ) -> list[Signal] | None:
        """Return the other signals with these names; see `awa.look_for_signals`. None means that it
        has to be tried again, because a sender hasn't committed or the connection was lost.
        """
        params = owner._asdict() | {"names": names}
        params |= {"known": int8_array(known_ids), "ends_after_s": ends_after_s}
        try:
            async with connection(self._pool) as conn:
                return [Signal(*row) for row in await run.tuples(conn, "workflows/look", params)]
        except AwaError as problem:
            if isinstance(problem.__cause__, LockNotAvailable) or _is_retryable(problem):
                return None
            raise

    def run(
        self, owner: Owner, entry: Entry, step: RunnableStep, call: Callable[..., Awaitable[None]]
    ) -> Awaitable[int | None]:
        """Run an inline step. One with a transaction commits together with its entry."""
        return self._run_in_transaction(owner, entry, call) if step.takes_transaction else call()

    async def _run_in_transaction(
        self, owner: Owner, entry: Entry, call: Callable[..., Awaitable[None]]
    ) -> int | None:
        async with connection(self._pool) as conn, self._transaction(conn) as transaction:
            await call(transaction)
            return await _record_last(conn, owner, [entry], has_writes=True)


def _weight(entries: Sequence[Entry]) -> float:
    jobs = size = 0
    for entry in entries:
        size += len(entry.value or b"")
        for job in entry.jobs:
            jobs = jobs + 1
            size = size + len(job.args_json)
    return max(jobs / CHUNK_JOBS, size / CHUNK_BYTES)


async def _record_last(
    conn: Connection, owner: Owner, entries: Sequence[Entry], *, has_writes: bool = False
) -> int | None:
    """Record at the end of a long transaction, because it locks the claim until the commit."""
    return _latest_signal(
        owner, await record_steps(conn, [(owner, entries)], has_writes=has_writes)
    )


def _latest_signal(owner: Owner, recorded: Recorded) -> int | None:
    """Raise Conflict if the entries of an attempt weren't recorded."""
    if recorded.lost and owner in recorded.lost:
        raise Conflict(
            f"this attempt of job {owner.job_id} has already ended and can't record a step",
            hint="it was cancelled, ran past its deadline, was rescued or claimed again, or has "
            "lost steps in a failover",
        )
    return recorded.latest_signals.get(owner.job_id)


async def _with_children(conn: Connection, entries: Sequence[Entry]) -> list[Entry]:
    """Insert children in parts, ahead of their entries. Returns the entries with their ids."""
    ids = await run.value(conn, "workflows/new_step_ids", {"count": len(entries)})
    ranges: dict[int, list[str]] = {step: [] for step in ids}
    for chunk in chunks(children_in_order(entries), lambda child: len(child[1].args_json)):
        params = _children([(entries[index], job) for index, job in chunk])
        params["steps"] = int8_array([ids[index] for index, _ in chunk])
        for step, added in (await run.value(conn, "workflows/add_children", params)).items():
            ranges[int(step)].append(added.strip("{}"))
    return [
        replace(entry, id=step, children="{" + ",".join(ranges[step]) + "}")
        if entry.jobs
        else entry
        for step, entry in zip(ids, entries, strict=True)
    ]


def _children(children: Sequence[tuple[Entry, NewJob]]) -> dict[str, Any]:
    options: list[Options] = []
    numbers = []
    previous = None
    for entry, job in children:
        if (current := (job.options, entry.window is not None)) != previous:
            previous = current
            options.append(job.options | {"has_window": True} if entry.window else job.options)
        numbers.append(len(options))
    return {
        "args": json_array([job.args_json for _, job in children]),
        "options": json.dumps(options).decode(),
        "option_nos": int4_array(numbers),
    }


async def record_steps(
    conn: Connection, requests: Sequence[tuple[Owner, Sequence[Entry]]], *, has_writes: bool = False
) -> Recorded:
    """Record the entries of one runtime's attempts.

    `has_writes` means that the transaction also contains a step's writes, so its entry must be new.
    """
    rows: list[dict[str, Any]] = []
    values = []
    children: list[tuple[Entry, NewJob]] = []
    entry_nos: list[int] = []
    for attempt, (_, entries) in enumerate(requests, 1):
        if any(entry.jobs and entry.children is None for entry in entries):
            for index, job in children_in_order(entries):
                children.append((entries[index], job))
                entry_nos.append(len(rows) + index + 1)
        for entry in entries:
            value = None if entry.type == "signal" else entry.value  # the signal has it
            values.append(value.encode() if isinstance(value, str) else value or b"0")
            row = _row(entry, attempt)
            if value is not None:
                row["has_value"] = True
            if has_writes:
                row["has_writes"] = True
            rows.append(row)
    owners = [owner for owner, _ in requests]
    params: dict[str, Any] = {
        "runtime": owners[0].runtime_id,
        "ids": int8_array([owner.job_id for owner in owners]),
        "lanes": int4_array([owner.lane_id for owner in owners]),
        "claim_nos": int8_array([owner.claim_no for owner in owners]),
        "seqs": int8_array([owner.lane_seq for owner in owners]),
        "relies_on": json.dumps([_relies_on(*request) for request in requests]).decode(),
        "entries": json.dumps(rows).decode(),
        "values": json_array(values),
        "entry_nos": int4_array(entry_nos),
        **_children(children),
    }
    # A kept cursor is faster, but it also keeps the parameters in memory.
    if len(params["values"].payload) + len(params["args"].payload) <= SMALL_JOB_BYTES:
        ((lost, latest),) = await run.frequent_tuples(conn, "workflows/record", params)
    else:
        ((lost, latest),) = await run.tuples(conn, "workflows/record", params, binary=True)
    signals = {int(job_id): signal_id for job_id, signal_id in latest.items()} if latest else {}
    return Recorded({owners[number - 1] for number in lost}, signals)


def _row(entry: Entry, attempt: int) -> dict[str, Any]:
    """Return an entry as `awa.record_steps` takes it, without its value."""
    row = {"attempt": attempt, "key": entry.key, "type": entry.type, "digest": entry.digest}
    row["function"] = entry.function
    if entry.classes or entry.compensates or entry.notes:
        row |= {name: getattr(entry, name) for name in _RARE}
    if entry.branch:
        row["branch"] = entry.branch
    if entry.type != "step":
        row |= {name: getattr(entry, name) for name in _OPTIONAL}
    if entry.children is not None:
        row |= {"id": entry.id, "children": entry.children}
    if entry.window is not None:
        row |= {"window_key": entry.window.key, "places": entry.window.places}
    return row


def _relies_on(owner: Owner, entries: Sequence[Entry]) -> dict[str, object]:
    """Return what must still exist for these entries; see `awa.void_if_steps_lost`."""
    return {
        "workflow_id": owner.job_id,
        "keys": owner.latest_keys,
        "signal_ids": [entry.signal_id for entry in entries if entry.signal_id is not None],
    }
