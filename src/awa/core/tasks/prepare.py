"""Prepare jobs for the database: check them, complete their options, and encode their arguments.

This happens before a connection is used. A `Draft` is a job as the caller describes it, a `NewJob`
is a job as it is sent to the database. `prepare` lists the steps from one to the other. The call of
a function task takes the steps of `draft_call` first, so that its errors arise where it is made.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Unpack

import orjson

from awa.core import context, json, lazy
from awa.core.arguments.payload import (
    checked_shapes,
    encode,
    encode_all,
    has_forbidden_keys,
    kind_of,
    may_be_partial,
)
from awa.core.arguments.signature import SHAPE_KEY, Shape, Signature
from awa.core.checks import ARGS_MAX_BYTES, QUEUE_DEFAULT
from awa.core.errors import FieldProblem, ValidationError, invalid_field, suggestion
from awa.core.job import CURRENT_JOB, link_to_parent
from awa.core.options import (
    EXPIRES_KEY,
    TIMEOUT_KEY,
    JobOptions,
    Options,
    check_expires,
    check_metadata,
    check_options,
)
from awa.core.tasks.concurrency import Concurrency, filled_tags, has_templates, store_order
from awa.core.tasks.named_connection import NamedConnection
from awa.core.tasks.task import Task, Tasks

if TYPE_CHECKING:
    from awa.core.arguments.details import have_same_details
else:
    have_same_details = lazy.name("awa.core.arguments.details", "have_same_details")


# Jobs with one of these options may depend on each other, so the database checks them one by one.
DEPENDENT: Final = frozenset({"unique_opts", "concurrency_key", "concurrency_limit", "sequential"})
WORKFLOW_KEY: Final = "_awa_workflow"  # in the metadata of a workflow's job


@dataclass(frozen=True, slots=True, init=False)
class Draft[A]:
    """A job that hasn't been inserted yet: `Draft(Invoice(7), queue="billing", priority=1)`.

    Use it to give one job its own options in `insert_many`, `on_completed` or `on_failed`. For a
    function task, call `task.draft(…)` instead.

    Args:
        args: The job's arguments: an instance of an argument class, or a dict (which requires
            `kind`).
        **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
            `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
            `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.
    """

    args: A
    options: JobOptions

    def __init__(self, args: A, **options: Unpack[JobOptions]) -> None:
        object.__setattr__(self, "args", args)
        object.__setattr__(self, "options", options)


class Call(Draft[dict[str, Any]]):
    """A checked call of a function task. Its task's defaults apply wherever it is inserted."""

    __slots__ = ("connection", "json", "keyed", "shape", "task")

    task: Task[Any]
    json: bytes
    shape: Shape | None
    keyed: tuple[bytes, Shape] | None  # see `Signature.keyed_form`
    connection: NamedConnection | None

    def __init__(
        self,
        task: Task[Any],
        args: dict[str, Any],
        text: bytes,
        options: JobOptions,
        *,
        shape: Shape | None,
        keyed: tuple[bytes, Shape] | None,
        connection: NamedConnection | None = None,
    ) -> None:
        assign = object.__setattr__
        assign(self, "task", task)
        assign(self, "args", args)
        assign(self, "json", text)
        assign(self, "options", options)
        assign(self, "shape", shape)
        assign(self, "keyed", keyed)
        assign(self, "connection", connection)


class Draftable:
    """A function task. In place of a job, it stands for its call without arguments."""

    draft: Callable[..., Draft[Any]]
    _draft_connection: NamedConnection | None = None


def arguments_of(job: object) -> Any:
    """Return the arguments of a job as the caller describes it."""
    while isinstance(job, Draft):
        job = job.args
    return job.draft().args if isinstance(job, Draftable) else job


class NewJob(NamedTuple):
    """A job to store. `args_json` is UTF-8; the options are checked, and name its kind and
    queue.
    """

    args_json: bytes
    options: Options


def draft_call(
    task: Task[Any],
    signature: Signature,
    args: tuple[Any, ...],
    kwargs: Mapping[str, Any],
    options: JobOptions,
    *,
    connection: NamedConnection | None = None,
) -> Call:
    """Name, check and encode the arguments of a call. Raises ValidationError."""
    arguments = signature.bind(args, kwargs)
    shape = signature.shape(arguments, (args, kwargs))
    values, args_json, shape = signature.encode(arguments, shape, is_call=True)
    keyed = signature.keyed_form(arguments, args_json)
    return Call(task, values, args_json, options, shape=shape, keyed=keyed, connection=connection)


def prepare(job: object, options: Options, tasks: Tasks | None = None) -> NewJob:
    """Return the job to store. Raises ValidationError."""
    new = prepare_unchecked(job, options, tasks)
    if "metadata" in new.options or "unique_opts" in new.options:
        check_complete(new.options)
    return new


def check_complete(options: Options) -> None:
    """Raise ValidationError if a job with all its options would lose a call, or never run."""
    metadata = options.get("metadata", {})
    if "unique_opts" in options:
        context.require_scope(metadata)
        context.require_scope_values(metadata)
    if (due := options.get("run_at")) is not None and (end := _expiry(metadata)) and end <= due:
        raise invalid_field(
            "expires",
            f"the job would expire at {end.isoformat(timespec='seconds')}, before it is due at "
            f"{due.isoformat(timespec='seconds')}, and never run",
            hint="give the call a later `expires`, which counts from the enqueue and replaces the "
            "task's value",
        )


def _expiry(metadata: Mapping[str, Any]) -> datetime | None:
    """Return when a job that is stored now expires. A worker fails a job with an invalid value."""
    if (limit := metadata.get(EXPIRES_KEY)) is None:
        return None
    try:
        checked = check_expires(limit)
    except ValidationError:
        return None
    if isinstance(checked, datetime):
        return checked
    return datetime.now(UTC) + timedelta(seconds=checked)


def prepare_unchecked(job: object, options: Options, tasks: Tasks | None = None) -> NewJob:
    """As `prepare` without `check_complete`, for a job that gets more options, or isn't new."""
    job, options = _unwrap_drafts(job, options)
    kind, task = _find_task(job, options, tasks)
    args, text, shape = _encode_arguments(job, options, kind, task)
    if len(text) > ARGS_MAX_BYTES:
        raise invalid_field("args", f"at most {ARGS_MAX_BYTES} bytes of JSON, got {len(text)}")
    job_options = complete_options(_with_shape(options, shape), kind, task, tasks)
    if task is not None and task.debounce is not None:
        task.debounce.add_keys(job_options, args, options)
    else:
        _check_unique_fields(args, text, job_options.get("unique_opts"))
        _add_concurrency(job_options, args, None if task is None else task.concurrency)
    if "unique_opts" in job_options and task is not None and task.is_unscoped:
        job_options = unscoped(job_options)
    if "tags" in job_options and "tags" not in options and has_templates(job_options["tags"]):
        job_options["tags"] = filled_tags(job_options["tags"], args)
    if "sequential" in job_options:
        store_order(job_options)
    return NewJob(text, job_options)


def unscoped(options: Options) -> Options:
    """Return the options of a job whose unique key ignores the scope. It keeps its context."""
    return options | {"metadata": options.get("metadata", {}) | {context.UNSCOPED_KEY: True}}


def _unwrap_drafts(job: object, options: Options) -> tuple[object, Options]:
    """Return a `Call` or plain arguments, with the options of the drafts around them."""
    if isinstance(job, Draftable):
        job = job.draft()
    if not isinstance(job, Draft):
        return job, options
    options = options | check_options(job.options)
    return (job, options) if isinstance(job, Call) else _unwrap_drafts(job.args, options)


def _find_task(job: object, options: Options, tasks: Tasks | None) -> tuple[str, Task[Any] | None]:
    if isinstance(job, Call):
        return job.task.kind, job.task
    kind = options.get("kind") or _kind_for(type(job), tasks)
    return kind, task_of(kind, tasks)


def _encode_arguments(
    job: object, options: Options, kind: str, task: Task[Any] | None
) -> tuple[object, bytes, Shape | None]:
    """Return the arguments that keys are derived from, their JSON, and the shape of a call."""
    if isinstance(job, Call):
        if job.keyed is not None and _compares_args(job.task.defaults | options):
            return job.args, job.keyed[0], (job.shape or {}) | job.keyed[1]
        return job.args, job.json, job.shape
    if task is not None and task.signature is not None and isinstance(job, Mapping):
        return task.signature.encode(job, task.signature.shape(job))
    text = encode(job)
    return job, text, checked_shapes(kind, [job], [text], _handler_type(task))[0]


def prepare_many(
    jobs: Iterable[object], options: Options, tasks: Tasks | None = None, *, checked: bool = True
) -> list[NewJob]:
    """Return the jobs to store. The fields of a ValidationError start with the job's position."""
    prepare_one = prepare if checked else prepare_unchecked
    prepared: list[NewJob] = []
    for index, args in enumerate(jobs):
        try:
            prepared.append(prepare_one(args, options, tasks))
        except ValidationError as problem:
            raise at_position(problem, index) from problem
    return prepared


def at_position(problem: ValidationError, index: int) -> ValidationError:
    """Return the error of one job of a list."""
    fields = [FieldProblem(f"jobs[{index}].{p.field}", p.message) for p in problem.fields]
    return ValidationError(
        f"job {index} of the list: {problem.message}", hint=problem.hint, fields=fields
    )


def prepare_alike(
    jobs: Sequence[Any], options: Options, tasks: Tasks | None = None
) -> tuple[Options, list[bytes]] | None:
    """Return the common options of the jobs, and the arguments of each as JSON.

    Returns None if the jobs may differ in more than their arguments, or if one is invalid. In both
    cases, use `prepare_many`, which raises the error.
    """
    types = set(map(type, jobs))
    if not types or (len(types) > 1 and ("kind" not in options or types & {Draft, Call})):
        return None
    args_type = type(jobs[0]) if len(types) == 1 else object
    first = jobs[0]
    try:
        if args_type is Call:
            if any(
                job.task is not first.task
                or job.options != first.options
                or job.shape != first.shape
                for job in jobs
            ):
                return None
            kind = first.task.kind
            task = first.task
            options = _with_shape(options | check_options(first.options), first.shape)
        else:
            kind = options.get("kind") or _kind_for(args_type, tasks)
            task = task_of(kind, tasks)
            is_function = task is not None and task.signature is not None
            if args_type is Draft or is_function or _differ_in_details(jobs, types):
                return None
        job_options = complete_options(options, kind, task, tasks)
        if DEPENDENT & job_options.keys() or (task is not None and task.concurrency is not None):
            return None
        if "tags" not in options and has_templates(job_options.get("tags", ())):
            return None
        check_complete(job_options)
        texts, is_checked = (
            ([job.json for job in jobs], True) if args_type is Call else encode_all(args_type, jobs)
        )
        shapes = [] if is_checked else checked_shapes(kind, jobs, texts, _handler_type(task))
    except ValidationError, orjson.JSONEncodeError:
        return None
    if max(map(len, texts)) > ARGS_MAX_BYTES or any(shape != shapes[0] for shape in shapes):
        return None
    return _with_shape(job_options, shapes[0] if shapes else None), texts


def _differ_in_details(jobs: Sequence[Any], types: set[type[Any]]) -> bool:
    if any(map(has_forbidden_keys, types)):
        return True
    return any(map(may_be_partial, types)) and (len(types) > 1 or not have_same_details(jobs))


def _compares_args(options: Options) -> bool:
    unique = options.get("unique_opts")
    return unique is not None and bool(unique.get("by_args", "key" not in unique))


def _with_shape(options: Options, shape: Shape | None) -> Options:
    if shape is None:
        return options
    return options | {"metadata": options.get("metadata", {}) | {SHAPE_KEY: shape}}


def _handler_type(task: Task[Any] | None) -> type[Any] | None:
    return None if task is None or task.signature is not None else task.args_type


def complete_options(
    options: Options, kind: str | None, task: Task[Any] | None, tasks: Tasks | None = None
) -> Options:
    """Add the defaults of the job's task or client, and the values that are stored as metadata."""
    owner = tasks if task is None else task
    defaults = {} if owner is None else owner.defaults
    if task is not None and task.is_workflow:
        options = options | {"metadata": options.get("metadata", {}) | {WORKFLOW_KEY: True}}
    job_options = {"kind": kind, "queue": QUEUE_DEFAULT, **defaults, **options}
    if "expires" in job_options:
        if job_options.get("unique_opts", {}).get("on_conflict") == "replace":
            reason = "because a replaced job keeps the time of its first enqueue"
            raise invalid_field(
                "expires", f'can\'t be combined with on_conflict "replace", {reason}'
            )
        expires = check_metadata({EXPIRES_KEY: job_options.pop("expires")})
        job_options["metadata"] = job_options.get("metadata", {}) | expires
    if "timeout" in job_options:
        timeout = {TIMEOUT_KEY: job_options.pop("timeout")}
        job_options["metadata"] = job_options.get("metadata", {}) | timeout
    # A workflow links its children itself.
    if (link := link_to_parent()) and context.CURRENT_REPLAY.get() is None:
        job_options["metadata"] = job_options.get("metadata", {}) | link
    if values := context.current():
        job_options["metadata"] = check_metadata(
            {context.KEY: values, **job_options.get("metadata", {})}
        )
    if "metadata" in job_options or link:
        parent = CURRENT_JOB.get().metadata if link else {}
        if metadata := context.with_scope(job_options.get("metadata", {}), parent):
            job_options["metadata"] = metadata
    return job_options


def task_of(kind: str | None, tasks: Tasks | None) -> Task[Any] | None:
    """Return the task of a kind, if it is known."""
    return None if tasks is None or kind is None else tasks.get(kind)


def _kind_for(args_type: type[Any], tasks: Tasks | None) -> str:
    task = tasks.of_type(args_type) if tasks is not None else None
    return task.kind if task is not None else kind_of(args_type)


def _add_concurrency(options: Options, args: object, rule: Concurrency | None) -> None:
    """Add the concurrency key that the job's task defines, unless the insert has one."""
    if "concurrency_key" in options:
        return
    if rule is None:
        if "concurrency_limit" in options:
            raise invalid_field("concurrency_limit", "requires a concurrency_key")
        return
    limit = options.pop("concurrency_limit", rule.limit)
    if (key := rule.key_of(args)) is not None:
        options |= {"concurrency_key": key, "concurrency_limit": limit}
    else:
        options.pop("sequential", None)


def _check_unique_fields(args: object, text: bytes, unique_opts: Mapping[str, Any] | None) -> None:
    """Check that the arguments have the fields to compare.

    With a misspelt field, all jobs of the kind would be duplicates.
    """
    unique_fields = (unique_opts or {}).get("by_args")
    if not isinstance(unique_fields, list):
        return
    if not isinstance(encoded_args := json.loads(text), dict):
        return  # the database rejects arguments without fields
    for field in unique_fields:
        if field not in encoded_args:
            owner = "these arguments" if isinstance(args, Mapping) else type(args).__name__
            raise invalid_field(
                "unique_opts.by_args",
                f"{field!r} is not a field of {owner}; {suggestion(field, encoded_args)}",
            )
