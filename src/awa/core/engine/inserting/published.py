"""Give jobs the options of their tasks, which workers publish for producers without the tasks."""

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from string import Formatter
from typing import Any, Final, NamedTuple

from awa.core import context
from awa.core.arguments.payload import kind_of
from awa.core.checks import check_kind
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import ValidationError, invalid_field
from awa.core.json import loads
from awa.core.options import EXPIRES_KEY, Options
from awa.core.tasks.concurrency import Concurrency, filled_tags, has_templates, store_order
from awa.core.tasks.debounce import Debouncing
from awa.core.tasks.prepare import (
    Call,
    Draft,
    Draftable,
    NewJob,
    arguments_of,
    at_position,
    check_complete,
    prepare,
    prepare_alike,
    prepare_many,
    prepare_unchecked,
    task_of,
    unscoped,
)
from awa.core.tasks.task import Task, Tasks

# A task with one of these published options can give each of its jobs other values.
_PER_JOB: Final = frozenset({"key", "unique_opts", "tag_defaults"})
_OF_SCOPE: Final = frozenset({"scope", "unscoped"})
# Among the options of a follow-up whose task the worker lacks: those that the caller has set.
_EXPLICIT: Final = "explicit_options"


class JobByName(NamedTuple):
    """A checked job whose task the producer doesn't know."""

    args_json: bytes
    options: Options
    # The options that the caller has set, or None to ignore the published ones.
    explicit_options: tuple[str, ...] | None
    is_copy: bool = False  # from an export, so it is stored as it was


def options_to_publish(task: Task[Any], default_args: Mapping[str, Any]) -> str | None:
    """Return the options of a task as JSON in ASCII, which a database of any encoding stores."""

    def defaults_for(templates: Iterable[str]) -> dict[str, Any]:
        names = _fields_in(templates)
        return {name: value for name, value in default_args.items() if name in names}

    options = dict(task.defaults)
    if task.concurrency is not None:
        key = (task.debounce or task.concurrency).key
        template = key if isinstance(key, str) else None
        options["key"] = {
            "template": template,
            "defaults": defaults_for([template or ""]),
            "limit": task.concurrency.limit,
            "debounce": task.debounce and [task.debounce.kind, task.debounce.times],
        }
    if has_templates(options.get("tags", ())):
        options["tag_defaults"] = defaults_for(options["tags"])
    if (scope := context.declared_scope()) is not None:
        options["scope"] = scope
    if task.is_unscoped:
        options["unscoped"] = True
    return json.dumps(options, default=datetime.isoformat) if options else None


async def read_published(conn: Connection, kinds: set[str]) -> dict[str, Options]:
    """Return the published options of each kind. They are empty if it has none."""
    rows = await run.rows(conn, "awa.enqueue_defaults", {"kinds": sorted(kinds)})
    return {kind: {} for kind in kinds} | {row["kind"]: json.loads(row["options"]) for row in rows}


def kind_without_task(job: object, options: Options, tasks: Tasks | None) -> str | None:
    """Return the kind of a job, unless the producer has its task."""
    job, options = _unwrapped(job, options)
    if isinstance(job, Call | Draftable):
        return None
    kind = options.get("kind")
    if kind is None and tasks is not None and tasks.of_type(type(job)) is not None:
        return None
    try:
        kind = kind or kind_of(type(job))
        return check_kind(kind) if task_of(kind, tasks) is None else None
    except ValidationError, TypeError:  # preparing the job raises it, with the job's position
        return None


def for_later(new: NewJob, job: object, options: Options, tasks: Tasks) -> NewJob:
    """Mark what was prepared from a `job`, if `with_published` must complete it."""
    if kind_without_task(job, options, tasks) is not None:
        new.options[_EXPLICIT] = list(_unwrapped(job, options)[1])
    return new


async def with_published(conn: Connection, jobs: Sequence[NewJob]) -> list[NewJob]:
    """Add the published options to the jobs that `for_later` has marked. Raises ValidationError."""
    by_name = [
        JobByName(args_json, options, tuple(options.pop(_EXPLICIT)))
        for args_json, marked in jobs
        if _EXPLICIT in marked and (options := dict(marked))
    ]
    completed = iter(await PublishedOptions().add_to(conn, by_name))
    return [next(completed) if _EXPLICIT in job.options else job for job in jobs]


class PublishedOptions:
    """Completes the jobs of one call, command or request."""

    def __init__(
        self, on_conflict: str | None = None, *, by_kind: dict[str, Options] | None = None
    ) -> None:
        self._on_conflict = on_conflict  # replaces the policy of a unique task
        self._by_kind = by_kind or {}

    @property
    def has_keys(self) -> bool:
        """True if one of the tasks has a unique, debounce or concurrency key."""
        return any(options.keys() & {"key", "unique_opts"} for options in self._by_kind.values())

    async def add_to(self, conn: Connection, jobs: Sequence[JobByName]) -> list[NewJob]:
        """Return the jobs with the options of their tasks. Raises ValidationError."""
        if kinds := {job.options["kind"] for job in jobs} - self._by_kind.keys():
            self._by_kind |= await read_published(conn, kinds)
        completed: list[NewJob] = []
        shared = None  # the last job's options, if its task's don't depend on the arguments
        for job in jobs:
            if job.is_copy:
                completed.append(NewJob(job.args_json, job.options))
                shared = None
            elif job.options is shared:
                completed.append(NewJob(job.args_json, completed[-1].options))
            else:
                completed.append(_checked(self.completed(job)))
                is_per_job = _PER_JOB & self._by_kind[job.options["kind"]].keys()
                shared = None if is_per_job else job.options
        return completed

    def prepare(self, job: object, options: Options, tasks: Tasks | None) -> NewJob:
        """As `prepare.prepare`, with the published options."""
        if not self._by_kind:
            return prepare(job, options, tasks)
        return _checked(self.complete(prepare_unchecked(job, options, tasks), job, options, tasks))

    def prepare_many(
        self, jobs: Sequence[Any], options: Options, tasks: Tasks | None
    ) -> list[NewJob]:
        """As `prepare.prepare_many`, with the published options."""
        if not self._by_kind:
            return prepare_many(jobs, options, tasks)
        prepared: list[NewJob] = []
        try:
            for job in jobs:
                prepared += [self.prepare(job, options, tasks)]
        except ValidationError as problem:
            raise at_position(problem, len(prepared)) from problem
        return prepared

    def prepare_alike(
        self, jobs: Sequence[Any], options: Options, tasks: Tasks | None
    ) -> tuple[Options, list[bytes]] | None:
        """As `prepare.prepare_alike`, with the published options."""
        if any(_PER_JOB & published.keys() for published in self._by_kind.values()):
            return None
        if (alike := prepare_alike(jobs, options, tasks)) is None or not self._by_kind:
            return alike
        return self.prepare(jobs[0], options, tasks).options, alike[1]

    def complete(
        self, new: NewJob, job: object, options: Mapping[str, Any], tasks: Tasks | None
    ) -> NewJob:
        """Add the published options to what was prepared from a `job` and the call's `options`."""
        if kind_without_task(job, dict(options), tasks) not in self._by_kind:
            return new
        explicit = tuple(_unwrapped(job, options)[1])
        return self.completed(JobByName(*new, explicit), arguments_of(job))

    def for_unique_keys(self) -> PublishedOptions:
        """Return only the options that decide a job's unique key."""
        by_kind = {}
        for kind, options in self._by_kind.items():
            is_debounced = options.get("key", {}).get("debounce")
            needed = ("queue", "key" if is_debounced else "unique_opts")
            by_kind[kind] = {name: options[name] for name in needed if name in options}
        return PublishedOptions(by_kind=by_kind)

    def with_scope(self, options: Options, *, has_key: bool) -> Options:
        """Return a job's options with the published scope. `has_key` is true if it is unique."""
        published = self._by_kind.get(options["kind"], {})
        metadata = options.get("metadata", {})
        scope = published.get("scope")
        if (scope is not None and context.KEY in metadata) or (scope and has_key):
            options = options | {"metadata": {context.SCOPE_KEY: scope} | metadata}
        return unscoped(options) if has_key and published.get("unscoped") else options

    def completed(self, job: JobByName, args: object = None) -> NewJob:
        """Return a job with the options of its task, without `check_complete`."""
        options = dict(job.options)
        if job.explicit_options is not None:
            options = self._task_options(job, job.explicit_options, args)
        return NewJob(job.args_json, self.with_scope(options, has_key="unique_opts" in options))

    def _task_options(self, job: JobByName, explicit: tuple[str, ...], args: object) -> Options:
        stored = self._by_kind[job.options["kind"]]
        published = {name: value for name, value in stored.items() if name not in _OF_SCOPE}
        options = dict(job.options)
        key, tag_defaults = published.pop("key", None), published.pop("tag_defaults", None)
        options |= {name: value for name, value in published.items() if name not in explicit}
        if self._on_conflict and "unique_opts" in published.keys() - explicit:
            options["unique_opts"] = published["unique_opts"] | {"on_conflict": self._on_conflict}
        expires = options.pop("expires", None)
        if expires is not None and options.get("unique_opts", {}).get("on_conflict") != "replace":
            options["metadata"] = {EXPIRES_KEY: expires} | options.get("metadata", {})
        try:
            if key is not None and "concurrency_key" not in explicit:
                _add_key(options, key, job, args)
            if tag_defaults is not None and "tags" not in explicit:
                tags = options["tags"]
                options["tags"] = filled_tags(tags, tag_defaults | _values(job, args, tags))
        except (ValueError, TypeError) as problem:
            if isinstance(problem, ValidationError):
                raise
            message = f"don't fit a template of the task {options['kind']}: {problem}"
            raise invalid_field("args", message) from problem
        store_order(options)
        return options


def _checked(job: NewJob) -> NewJob:
    check_complete(job.options)
    return job


def _unwrapped(job: object, options: Mapping[str, Any]) -> tuple[object, Options]:
    """Return what is inside the drafts around a job, and all options that the caller has set."""
    while isinstance(job, Draft) and not isinstance(job, Call):
        options = {**options, **{k: v for k, v in job.options.items() if v is not None}}
        job = job.args
    return job, {name: value for name, value in options.items() if value is not None}


def _fields_in(templates: Iterable[str]) -> set[str]:
    return {name for text in templates for _, name, _, _ in Formatter().parse(text) if name}


def _values(job: JobByName, args: object, templates: Iterable[str]) -> dict[str, Any]:
    """Return the values for templates. An object's own give the same text as with the task."""
    stored = loads(job.args_json)
    values = stored if isinstance(stored, dict) else {}
    if isinstance(args, Mapping):
        return values | dict(args)
    names = _fields_in(templates)
    return values | {name: getattr(args, name) for name in names if hasattr(args, name)}


def _add_key(options: Options, key: Mapping[str, Any], job: JobByName, args: object) -> None:
    if (template := key["template"]) is None:
        raise invalid_field(
            "debounce" if key["debounce"] else "concurrency_key",
            f"the task {options['kind']} computes its key with a function, which only a program "
            "that has the task can call",
            hint='enqueue through the task, or give it a template such as "tenant-{tenant}"'
            + ("" if key["debounce"] else ", or pass the job's concurrency_key yourself"),
        )
    values = key["defaults"] | _values(job, args, [template])
    if key["debounce"]:
        kind, times = key["debounce"]
        explicit = dict.fromkeys(job.explicit_options or (), True)
        Debouncing(kind, template, times).add_keys(options, values, explicit)
    else:
        options["concurrency_key"] = Concurrency(template).key_of(values)
        options["concurrency_limit"] = key["limit"]
