"""Serve Celery's remote control commands from the database. No message reaches a worker."""

import json
import signal
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Final, NamedTuple
from uuid import UUID

from celery import platforms, signals, states
from kombu import Queue, serialization
from kombu.exceptions import KombuError, OperationalError
from psycopg.errors import InsufficientPrivilege

from awa.contrib.celery import effects
from awa.contrib.celery.database import Database
from awa.contrib.celery.internals.reprs import reprs_of
from awa.contrib.celery.messages import (
    TICK,
    body_of,
    celery_metadata,
    delivery_of,
    stamp_keys,
)
from awa.core.context import refuse_in_workflow
from awa.core.errors import DatabaseError, ValidationError
from awa.core.logs import Log

LISTED_MAX_TASKS: Final = 10_000
# The attributes of tasks that `registered` can show. Celery's default is the first three.
TASK_ATTRIBUTES: Final = (
    *("exchange", "routing_key", "rate_limit", "queue", "priority", "serializer", "acks_late"),
    *("max_retries", "default_retry_delay", "time_limit", "soft_time_limit", "ignore_result"),
)
# The signal of `revoke` is kept among the results, for the task's process and `task_revoked`.
_SIGNAL: Final = "SIGNAL"
_SIGNAL_KEEP_S: Final = 3 * 3600.0  # as long as the revocation
_NOT_STARTED: Final = frozenset({states.PENDING, states.RECEIVED, states.RETRY})

log = Log("awa.celery")


class _Worker(NamedTuple):
    runtime_id: UUID
    name: str
    pid: int
    uptime_s: int
    slots: dict[str, int]  # by queue
    about: dict[str, Any]
    totals: dict[str, int]


class ListedTask(NamedTuple):
    """The job of a task, as the statements that list tasks return it."""

    runtime_id: UUID | None
    job_id: int
    kind: str
    queue: str
    args_json: str
    metadata_json: str
    attempt: int
    created_s: float
    at_s: float  # when it was claimed, or is due

    @property
    def meta(self) -> dict[str, Any]:
        """Celery's part of the metadata."""
        return celery_metadata(json.loads(self.metadata_json), self.job_id, self.created_s)


@contextmanager
def as_kombu_errors() -> Iterator[None]:
    """Raise the error that Celery's callers expect if the broker can't be reached."""
    try:
        yield
    except DatabaseError as problem:
        notes = getattr(problem, "__notes__", ())
        raise OperationalError("\n".join([str(problem), *notes])) from problem


@contextmanager
def unless_producer(consequence: str) -> Iterator[None]:
    """Log a warning and exit the block if the database role lacks a privilege that it needs."""
    try:
        yield
    except DatabaseError as problem:
        if not isinstance(problem.__cause__, InsufficientPrivilege):
            raise
        log.warning("Celery: %s, because this database role isn't a viewer", consequence)


def run_command(app: Any, database: Database, command: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Carry out a command. Returns the reply of each worker, if the caller waits for replies."""
    method = command["method"]
    arguments = command["arguments"] or {}
    inspection = _Inspection(app, database, arguments)
    reply: Callable[[list[_Worker]], object]
    if method in ("revoke", "revoke_by_stamped_headers"):
        _revoke(app, database, arguments)
        reply = lambda _: {"ok": "revoked"}  # noqa: E731
    elif method in _Inspection.METHODS:
        reply = getattr(inspection, method)
    elif method == "hello":  # of a worker that starts on another broker
        return []
    else:
        problem = f"Celery's remote control command {method!r} has no effect on Awa"
        log.warning("%s; use the console, `awa queue` or `awa rule`", problem)
        reply = lambda _: {"error": problem}  # noqa: E731
    if "ticket" not in command:
        return []
    targets = command["destination"]
    nodes: dict[str, list[_Worker]] = {}
    with nullcontext() if method in _Inspection.METHODS else unless_producer("no worker replies"):
        nodes = inspection.nodes
    return [
        {name: reply(workers)} for name, workers in nodes.items() if not targets or name in targets
    ]


def measure(database: Database, queue: str) -> tuple[int, int]:
    """Return the numbers of due jobs and of workers of a queue."""
    ((length, workers),) = database.rows("celery/queue_length", queue=queue)
    return length, workers


def purge(database: Database, queue: str) -> int:
    """Cancel the waiting jobs of a queue, and return their number."""
    from awa.apps.client.blocking import Client

    with Client(database.connector.url) as client:
        return int(client.drain_queue(queue, reason="purged through Celery"))


def requested_signal(database: Database, task_id: str) -> signal.Signals:
    """Return the signal with which a task is to be terminated."""
    rows = database.rows("awa.celery_read", task_ids=[f"{_SIGNAL} {task_id}"])
    return signal.Signals(int(rows[0][2])) if rows else signal.SIGTERM


def _revoke(app: Any, database: Database, arguments: Mapping[str, Any]) -> None:
    refuse_in_workflow("revoke a Celery task", "cancel its job")
    terminate = bool(arguments.get("terminate"))
    report = bool(signals.task_revoked.receivers)
    if "headers" in arguments:
        keys = stamp_keys(arguments["headers"])
        task_ids = []
        if terminate:
            with unless_producer("tasks that already run aren't terminated by their stamps"):
                task_ids = _claimed_with(database, set(keys))
        keys += task_ids
    else:
        ids = arguments["task_id"]
        keys = task_ids = list(map(str, ids if isinstance(ids, list | tuple | set) else [ids]))
    if terminate:
        number = str(int(platforms.signals.signum(arguments.get("signal") or "TERM"))).encode()
        rows = [(f"{_SIGNAL} {key}", None, _SIGNAL, number, _SIGNAL_KEEP_S) for key in task_ids]
        database.call(lambda conn: effects.store_results(conn, rows, is_final=False))
    claimed = database.rows("awa.celery_revoke", keys=keys, terminate=terminate, report=report)
    if app.conf.result_backend:
        for task_id in set(task_ids).difference(*claimed):  # their workers decide
            state = app.backend.get_state(task_id)
            if (terminate and state not in states.READY_STATES) or state in _NOT_STARTED:
                app.backend.mark_as_revoked(task_id, "revoked")


def _claimed_with(database: Database, stamps: set[str]) -> list[str]:
    """Return the ids of the claimed tasks that have one of these stamps."""
    metas = (task.meta for task in list_tasks(database, "celery/claimed_tasks"))
    return [
        meta["id"] for meta in metas if stamps.intersection(stamp_keys(meta.get("stamps") or {}))
    ]


class _Inspection:
    """One command of `inspect`. Each method replies for the workers that share a node name."""

    METHODS: Final = (
        *("ping", "active_queues", "registered", "stats"),
        *("active", "reserved", "scheduled", "query_task", "revoked"),
    )

    def __init__(self, app: Any, database: Database, arguments: Mapping[str, Any]) -> None:
        self._app = app
        self._database = database
        self._arguments = arguments

    @cached_property
    def nodes(self) -> dict[str, list[_Worker]]:
        nodes: dict[str, list[_Worker]] = {}
        stale_s = self._database.connector.settings.stale_after_s
        for row in self._database.rows("celery/workers", stale_s=stale_s):
            worker = _Worker._make((*row[:4], *map(json.loads, row[4:])))
            nodes.setdefault(worker.name, []).append(worker)
        return nodes

    def ping(self, _: list[_Worker]) -> object:
        return {"ok": "pong"}

    def active_queues(self, workers: list[_Worker]) -> list[dict[str, Any]]:
        return list(
            {queue["name"]: queue for worker in workers for queue in _queues(worker)}.values()
        )

    def registered(self, workers: list[_Worker]) -> object:
        attributes = self._arguments.get("taskinfoitems") or TASK_ATTRIBUTES[:3]
        tasks = {
            name: task for worker in workers for name, task in worker.about.get("tasks", {}).items()
        }
        lines = []
        for name, task in sorted(tasks.items()):
            if self._arguments.get("builtins") or not name.startswith("celery."):
                fields = " ".join(f"{key}={task[key]}" for key in attributes if key in task)
                lines.append(f"{name} [{fields}]" if fields else name)
        return lines

    def stats(self, workers: list[_Worker]) -> object:
        slots = sum(map(_concurrency, workers))
        pool = {"implementation": workers[0].about.get("pool"), "max-concurrency": slots}
        return {
            "total": dict(sum((Counter(worker.totals) for worker in workers), Counter())),
            "pid": workers[0].pid,
            "uptime": workers[0].uptime_s,
            "prefetch_count": slots,
            "pool": pool,
            "broker": {"transport": "awa"},
        }

    def active(self, workers: list[_Worker]) -> list[dict[str, Any]]:
        return [
            self._info(task, worker, True) for worker in workers for task in self._split(worker)[0]
        ]

    def reserved(self, workers: list[_Worker]) -> list[dict[str, Any]]:
        return [
            self._info(task, worker, False) for worker in workers for task in self._split(worker)[1]
        ]

    def scheduled(self, workers: list[_Worker]) -> list[dict[str, Any]]:
        return [
            {"eta": _eta(task), "priority": 6, "request": self._info(task, worker, False)}
            for worker in workers
            for task in self._scheduled
            if self._first_workers[task.queue] is worker
        ]

    def query_task(self, workers: list[_Worker]) -> object:
        ids = self._arguments["ids"]
        task_ids = set(map(str, [ids] if isinstance(ids, str) else ids))
        by_state = {"active": self.active(workers), "reserved": self.reserved(workers)}
        by_state["scheduled"] = [entry["request"] for entry in self.scheduled(workers)]
        return {
            task["id"]: [state, task]
            for state, tasks in by_state.items()
            for task in tasks
            if task["id"] in task_ids
        }

    def revoked(self, _: list[_Worker]) -> object:
        return [key for (key,) in _listed(self._database, "celery/revoked_ids")]

    @cached_property
    def _claimed(self) -> list[ListedTask]:
        return list_tasks(self._database, "celery/claimed_tasks")

    @cached_property
    def _first_workers(self) -> dict[str, _Worker]:
        """For each queue, the worker that lists its scheduled tasks, which no worker holds."""
        workers = [worker for node in self.nodes.values() for worker in node]
        return {queue["name"]: worker for worker in reversed(workers) for queue in _queues(worker)}

    @cached_property
    def _scheduled(self) -> list[ListedTask]:
        queues = list(self._first_workers)
        tasks = list_tasks(self._database, "celery/scheduled_tasks", queues=queues)
        return sorted(tasks, key=lambda task: task.at_s)

    def _split(self, worker: _Worker) -> tuple[list[ListedTask], list[ListedTask]]:
        """Return the running and the waiting tasks of a worker, which starts them in order."""
        running: list[ListedTask] = []
        waiting: list[ListedTask] = []
        free = Counter(worker.slots)
        most = _concurrency(worker)
        for task in self._claimed:
            if task.runtime_id == worker.runtime_id:
                (running if free[task.queue] > 0 and len(running) < most else waiting).append(task)
                free[task.queue] -= 1
        return running, waiting

    def _info(self, task: ListedTask, worker: _Worker, is_running: bool) -> dict[str, Any]:
        meta = task.meta
        args, kwargs = self._arguments_of(task, meta)
        acks_late = worker.about.get("tasks", {}).get(task.kind, {}).get("acks_late") == "True"
        return {
            "id": meta["id"],
            "name": meta.get("shadow") or task.kind,
            "args": args,
            "kwargs": kwargs,
            "type": task.kind,
            "hostname": worker.name,
            "time_start": task.at_s if is_running else None,
            "acknowledged": is_running and not acks_late,
            "delivery_info": delivery_of(meta, task.queue, task.attempt),
            "worker_pid": None,
        }

    def _arguments_of(self, task: ListedTask, meta: Mapping[str, Any]) -> tuple[Any, Any]:
        """Return the arguments, or None for those that this application can't decode."""
        accept = serialization.prepare_accept_content(self._app.conf.accept_content)
        try:
            args, kwargs, _ = body_of(
                task.args_json, meta, lambda *content: serialization.loads(*content, accept=accept)
            )
        except KombuError, ValidationError:
            return None, None
        if self._arguments.get("safe"):
            reprs = reprs_of(self._app, args, kwargs, meta.get("_call", {}))
            return reprs["argsrepr"], reprs["kwargsrepr"]
        return args, kwargs


def _listed(database: Database, statement: str, **params: Any) -> Sequence[tuple[Any, ...]]:
    rows = database.rows(statement, limit=LISTED_MAX_TASKS + 1, **params)
    if len(rows) > LISTED_MAX_TASKS:
        log.warning(
            "Celery lists only %d of the tasks; for the rest, use `awa job list`", LISTED_MAX_TASKS
        )
    return rows[:LISTED_MAX_TASKS]


def list_tasks(database: Database, statement: str, **params: Any) -> list[ListedTask]:
    """Return the tasks of a statement, without the ticks of schedules."""
    tasks = map(ListedTask._make, _listed(database, statement, **params))
    return [task for task in tasks if TICK not in task.meta]


def _queues(worker: _Worker) -> list[dict[str, Any]]:
    return worker.about.get("queues") or [
        Queue(name).as_dict(recurse=True) for name in worker.slots
    ]


def _concurrency(worker: _Worker) -> int:
    return int(worker.about.get("concurrency") or sum(worker.slots.values()))


def _eta(task: ListedTask) -> str:
    return datetime.fromtimestamp(task.at_s, UTC).isoformat()
