"""Give the jobs of `awa enqueue` and HTTP the options of their tasks, which workers publish."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from string import Formatter
from typing import Any, NamedTuple

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import ValidationError
from awa.core.json import loads
from awa.core.options import EXPIRES_KEY, Options
from awa.core.tasks.concurrency import Concurrency, store_order
from awa.core.tasks.debounce import Debouncing
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Task


class JobByName(NamedTuple):
    """A checked job whose task the producer doesn't know."""

    args_json: bytes
    options: Options
    # The options that the caller has set, or None to ignore the published ones.
    explicit_options: tuple[str, ...] | None


def options_to_publish(task: Task[Any], default_args: Mapping[str, Any]) -> str | None:
    """Return the options of a task as JSON in ASCII, which a database of any encoding stores."""
    options = dict(task.defaults)
    if task.concurrency is not None:
        key = (task.debounce or task.concurrency).key
        template = key if isinstance(key, str) else None
        names = {name for _, name, _, _ in Formatter().parse(template or "")}
        options["key"] = {
            "template": template,
            "defaults": {name: value for name, value in default_args.items() if name in names},
            "limit": task.concurrency.limit,
            "debounce": task.debounce and [task.debounce.kind, task.debounce.times],
        }
    return json.dumps(options, default=datetime.isoformat) if options else None


class PublishedOptions:
    """Completes the jobs of one command or request. `warnings` name what won't work."""

    def __init__(self, on_conflict: str | None = None) -> None:
        self._on_conflict = on_conflict  # replaces the policy of a unique task
        self._by_kind: dict[str, Options] = {}
        self._warnings: dict[str, str] = {}

    @property
    def warnings(self) -> list[str]:
        """At most one for each kind and cause."""
        return list(self._warnings.values())

    async def add_to(self, conn: Connection, jobs: Sequence[JobByName]) -> list[NewJob]:
        """Return the jobs with the options of their tasks, except for their `explicit_options`."""
        if kinds := {job.options["kind"] for job in jobs} - self._by_kind.keys():
            self._by_kind |= {kind: {} for kind in kinds}
            rows = await run.rows(conn, "awa.enqueue_defaults", {"kinds": sorted(kinds)})
            self._by_kind |= {row["kind"]: json.loads(row["options"]) for row in rows}
        completed = [self._completed(job) for job in jobs]
        for kind in {job.options["kind"] for job in completed if _expires_too_early(job.options)}:
            self._warnings[f"expires {kind}"] = (
                f"A job of {kind} would expire before it is due, and never run. Give it a later "
                "`expires`, which counts from the enqueue and replaces the task's value."
            )
        return completed

    def _completed(self, job: JobByName) -> NewJob:
        kind = job.options["kind"]
        if job.explicit_options is None or not (published := self._by_kind[kind]):
            return NewJob(job.args_json, job.options)
        options = job.options | {
            k: v for k, v in published.items() if k not in job.explicit_options
        }
        if self._on_conflict and "unique_opts" in published.keys() - job.explicit_options:
            options["unique_opts"] = published["unique_opts"] | {"on_conflict": self._on_conflict}
        expires = options.pop("expires", None)
        if expires is not None and options.get("unique_opts", {}).get("on_conflict") != "replace":
            options["metadata"] = {EXPIRES_KEY: expires} | options.get("metadata", {})
        if (key := options.pop("key", None)) and "concurrency_key" not in job.explicit_options:
            try:
                _add_key(options, key, job)
            except (ValidationError, ValueError, TypeError) as problem:  # also from a format
                option = "debounce" if key["debounce"] else "concurrency_key"
                self._warnings[kind] = f"The {option} of the task {kind} wasn't applied: {problem}."
        store_order(options)
        return NewJob(job.args_json, options)


def _expires_too_early(options: Options) -> bool:
    due = options.get("run_at")
    limit = options.get("metadata", {}).get(EXPIRES_KEY)
    if due is None or limit is None:
        return False
    try:
        if isinstance(limit, str):
            return bool(datetime.fromisoformat(limit) <= due)
        return bool(datetime.now(UTC) + timedelta(seconds=limit) <= due)
    except (ValueError, TypeError, OverflowError):  # the worker fails the job, and names the value
        return False


def _add_key(options: Options, key: Mapping[str, Any], job: JobByName) -> None:
    if key["template"] is None:
        raise ValidationError("its key is a function, which only the application can call")
    args = key["defaults"] | loads(job.args_json)
    if key["debounce"]:
        kind, times = key["debounce"]
        explicit = dict.fromkeys(job.explicit_options or (), True)
        Debouncing(kind, key["template"], times).add_keys(options, args, explicit)
    else:
        options["concurrency_key"] = Concurrency(key["template"]).key_of(args)
        options["concurrency_limit"] = key["limit"]
