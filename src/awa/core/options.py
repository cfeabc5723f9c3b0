"""The options of a job, defined once.

`JobOptions` is the definition. The keyword arguments of an insert, the HTTP body, the options of
`awa enqueue`, the lines of an NDJSON file and the JSON that SQL functions read are derived from it.
"""

import json
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Annotated, Any, Final, Literal, TypeAlias, TypedDict, get_args, get_type_hints

import orjson

from awa.core import json as exact_json
from awa.core.callback import RESULT_KEY
from awa.core.checks import (
    MAX_ATTEMPTS_DEFAULT,
    METADATA_MAX_BYTES,
    PRIORITY_DEFAULT,
    QUEUE_DEFAULT,
    check_concurrency_key,
    check_concurrency_limit,
    check_duration,
    check_kind,
    check_max_attempts,
    check_ordering_key,
    check_priority,
    check_queue,
    check_tags,
    check_whole_number,
)
from awa.core.errors import FieldProblem, ValidationError, invalid_field, invalid_fields, suggestion
from awa.core.states import JobState
from awa.core.units.times import InvalidTime, read_time, typed_seconds

OnConflict: TypeAlias = Literal["reject", "replace", "ignore"]
Sequential: TypeAlias = bool | Literal["continue"]
Options: TypeAlias = dict[str, Any]
"""Job options that are set and checked."""

EXPIRES_KEY: Final = "_awa_expires"  # in the metadata: seconds after created_at, or a time
SEQUENTIAL_KEY: Final = "_awa_sequential"  # in the metadata: true or "continue"
TIMEOUT_KEY: Final = "_awa_timeout"  # in the metadata: the seconds that each attempt may take
EXPIRES_MAX_S: Final = 999_999_999
TIMEOUT_MAX_S: Final = 999_999_999
UNIQUE_KEY_MAX_CHARS: Final = 500
UNIQUE_PERIOD_MAX_S: Final = 999_999_999
# Python supports no other years. The margin of two days covers every time zone.
RUN_AT_FIRST: Final = datetime(1, 1, 3, tzinfo=UTC)
RUN_AT_LAST: Final = datetime(9999, 12, 29, tzinfo=UTC)


class JobOptions(TypedDict, total=False):
    """The keyword arguments that configure a job, in `task.options`, `client.insert` and others.

    They override the task's defaults. The defaults below apply if the task has none. Passing None
    is the same as leaving an option out.

    Attributes:
        kind: The name that selects the handler. It defaults to the kind of the task, or is derived
            from the name of the argument class.
        queue: The queue to put the job in. Defaults to "default".
        priority: From 1 (runs first) to 4 (runs last). Defaults to 2.
        run_at: The earliest time to run the job, as a timezone-aware datetime. Defaults to now.
        expires: When to cancel the job instead of starting it: seconds or a timedelta after it was
            enqueued, or a timezone-aware datetime. By default, jobs don't expire. A job that would
            expire before its `run_at` is refused.
        timeout: How long each attempt may run, in seconds or as a timedelta. Defaults to the task's
            `timeout`, or to the client's `task_timeout`.
        max_attempts: How many times to try the job, including the first attempt. From 1 to 1,000,
            and 25 by default.
        tags: Up to 100 labels for searches and filters.
        metadata: A JSON object of at most 1 MiB to store with the job.
        unique_opts: Which jobs count as duplicates, and what happens to them. See `awa.UniqueOpts`.
        ordering_key: Jobs with the same ordering key are claimed in order, but may still run at the
            same time. Use `sequential` to run them one after another.
        concurrency_key: Jobs with the same concurrency key share a limit across all workers.
        concurrency_limit: How many jobs with the same concurrency key may run at once. From 1 (the
            default) to 1,000.
        sequential: Run the jobs of a concurrency key one at a time, in order. With True, a failed
            job blocks the later jobs. With "continue", the next job starts anyway.
    """

    kind: Annotated[str | None, Option(check_kind, "The kind, which selects the handler.")]
    queue: Annotated[str | None, Option(check_queue, "The queue.", QUEUE_DEFAULT)]
    priority: Annotated[
        int | None, Option(check_priority, "From 1 (first) to 4 (last).", PRIORITY_DEFAULT)
    ]
    run_at: Annotated[
        datetime | None,
        Option(check_run_at, "The earliest time to run, such as 2026-06-01T12:00:00Z."),
    ]
    max_attempts: Annotated[
        int | None,
        Option(check_max_attempts, "The job fails after this many attempts.", MAX_ATTEMPTS_DEFAULT),
    ]
    tags: Annotated[Iterable[str] | None, Option(check_tags, "Labels to find the job by.")]
    metadata: Annotated[
        Mapping[str, Any] | None, Option(check_metadata, "A JSON object, stored with the job.")
    ]
    ordering_key: Annotated[
        str | None, Option(check_ordering_key, "Jobs with the same key are claimed in order.")
    ]
    unique_opts: Annotated[
        UniqueOpts | None,
        Option(check_unique_opts, "Which jobs are duplicates, and what happens to them."),
    ]
    concurrency_key: Annotated[
        str | None,
        Option(check_concurrency_key, "Limits how many jobs with the same key run at once."),
    ]
    concurrency_limit: Annotated[
        int | None,
        Option(
            check_concurrency_limit, "How many jobs with the same key run at once, 1 by default."
        ),
    ]
    expires: Annotated[
        float | timedelta | datetime | None,
        Option(
            check_expires,
            "Cancel the job instead of starting it after this time, or after these seconds from "
            "the enqueue.",
        ),
    ]
    timeout: Annotated[
        float | timedelta | None,
        Option(
            check_time_limit,
            "How long each attempt may run, in seconds or as a duration such as 5m. It overrides "
            "the task's timeout.",
        ),
    ]
    sequential: Annotated[
        Sequential | None,
        Option(
            check_sequential,
            "Run the jobs of the concurrency key one at a time, in order. With true, a failed job "
            "halts the key. With continue, the next one starts.",
        ),
    ]


class UniqueOpts(TypedDict, total=False):
    """The value of `unique_opts`: which jobs count as duplicates, and what happens to them.

    Only jobs of one scope count as duplicates: see `awa.before_enqueue`.

    Attributes:
        by_args: Which arguments to compare between jobs of the same kind: True for all (the
            default), False for none, or a list of names.
        by_queue: Whether only jobs in the same queue count as duplicates. Defaults to False.
        by_period: Allow one job per period, in whole seconds or as a timedelta. Periods are fixed
            windows, counted from 1970.
        by_states: The states in which a job blocks duplicates. By default, it does so until it
            ends. With `by_period`, a completed job also blocks them.
        states: An alias of `by_states`.
        key: A string of up to 500 characters to compare instead of the kind and arguments.
        on_conflict: "reject" (the default) raises `UniqueConflict`, "ignore" returns the existing
            job, and "replace" replaces the existing job if it is still waiting. After either,
            a waiting job doesn't start until the caller's transaction ends.

    Example:
        >>> @client.task(unique_opts={"by_args": ["order"], "on_conflict": "ignore"})
        ... async def send_receipt(order: int) -> None: ...
        >>> first = await send_receipt.enqueue(7)
        >>> second = await send_receipt.enqueue(7)
        >>> second.id == first.id, second.insertion
        (True, 'ignored')
    """

    by_args: Annotated[
        bool | Sequence[str],
        Option(_check_by_args, "Compare all arguments (the default), none, or these fields."),
    ]
    by_queue: Annotated[bool, Option(_check_by_queue, "Compare only jobs in the same queue.")]
    by_period: Annotated[
        int | timedelta, Option(_check_period, "Allow one job per period of this many seconds.")
    ]
    by_states: Annotated[
        Sequence[str], Option(_check_states, "The states in which a job holds its unique key.")
    ]
    states: Annotated[Sequence[str], Option(_check_states, "Short for by_states.")]
    key: Annotated[str, Option(_check_key, "Compare this text instead of kind and arguments.")]
    on_conflict: Annotated[
        OnConflict,
        Option(
            _check_on_conflict,
            "reject the new job (the default), ignore it, or replace the old one.",
        ),
    ]


@dataclass(frozen=True, slots=True)
class Option:
    """The metadata of an option, in addition to its type. `check` returns the value to store."""

    check: Callable[[Any], Any]
    help: str
    default: Any = None


def options_of(definition: type) -> dict[str, tuple[Any, Option]]:
    """Return the type and the description of each option that JobOptions or UniqueOpts defines."""
    hints = get_type_hints(definition, include_extras=True)
    return {name: get_args(hint) for name, hint in hints.items()}


def check_options(options: JobOptions) -> Options:
    """Check the options, and return those that are set. Raises ValidationError with all errors."""
    if options == {}:  # most inserts
        return {}
    checked, problems = _checked(options, JOB_OPTIONS)
    if problems:
        raise invalid_fields("job", problems)
    return checked


def check_unique_opts(options: object, *, field: str = "unique_opts") -> Options:
    """Check unique options and return them as the database expects. Raises ValidationError."""
    if not isinstance(options, Mapping):
        raise invalid_field(field, f"expected an object, got {type(options).__name__} {options!r}")
    checked, problems = _checked(options, UNIQUE_OPTIONS)
    if "states" in checked:
        if "by_states" in checked:
            problems.append(
                FieldProblem(
                    "states", "can't be combined with by_states, because they mean the same"
                )
            )
        checked["by_states"] = checked.pop("states")
    if "key" in checked and checked.get("by_args", False) is not False:
        problems.append(
            FieldProblem(
                "key", "can't be combined with by_args, because the key replaces kind and arguments"
            )
        )
    if problems:
        raise invalid_fields(
            "job", [FieldProblem(f"{field}.{p.field}", p.message) for p in problems]
        )
    return checked


def _checked(
    options: Mapping[str, Any], definitions: Mapping[str, tuple[Any, Option]]
) -> tuple[dict[str, Any], list[FieldProblem]]:
    problems = [
        FieldProblem(name, f"is not an option; {suggestion(name, definitions)}")
        for name in options
        if name not in definitions
    ]
    checked: dict[str, Any] = {}
    for name, (_, option) in definitions.items():
        if options.get(name) is None:
            continue
        try:
            checked[name] = option.check(options[name])
        except ValidationError as problem:
            nested = (p.field if "." in p.field else name for p in problem.fields)
            problems += map(FieldProblem, nested, (p.message for p in problem.fields), strict=True)
    return checked, problems


def check_run_at(run_at: object, *, field: str = "run_at") -> datetime:
    """Return the time in UTC. Accepts an aware datetime and ISO 8601 text."""
    try:
        moment = read_time(run_at)
    except InvalidTime as error:
        hint = "in Python, use an aware datetime, such as datetime.now(timezone.utc)"
        is_naive = isinstance(run_at, datetime)
        raise invalid_field(field, str(error), hint=hint if is_naive else None) from None
    if not RUN_AT_FIRST <= moment <= RUN_AT_LAST:
        raise invalid_field(field, f"must lie within the years 1 to 9999, got {moment.isoformat()}")
    # Without its zone: JSON rounds the historical offsets that have seconds.
    in_utc: datetime = exact_json.plain_value(moment).astimezone(UTC)
    return in_utc


def check_expires(expires: object, *, field: str = "expires") -> float | datetime:
    """Return seconds after the enqueue, or a time in UTC. Accepts text, such as 90 or 10m."""
    if isinstance(expires, str) and (span := typed_seconds(expires)) is not None:
        expires = span
    if isinstance(expires, datetime | str):
        return check_run_at(expires, field=field)
    return check_duration(expires, field, EXPIRES_MAX_S, "seconds, a timedelta or a time")


def check_time_limit(timeout: object, *, field: str = "timeout") -> float:
    """Return the seconds that an attempt may take. Accepts text, such as 90 or 10m."""
    if isinstance(timeout, str) and (span := typed_seconds(timeout)) is not None:
        timeout = span
    return check_duration(timeout, field, TIMEOUT_MAX_S, "seconds or a duration")


def check_task_timeout(timeout: object, *, field: str = "task_timeout") -> float | None:
    """Return a limit of tasks in seconds, or None if it isn't set. It may be `math.inf`."""
    if timeout == math.inf:
        return math.inf
    return None if timeout is None else check_time_limit(timeout, field=field)


def check_sequential(value: object) -> Sequential:
    """Return True, False or "continue". Accepts the text true and false."""
    if value == "continue":
        return "continue"
    if not isinstance(value, bool) and value not in ("true", "false"):
        raise invalid_field("sequential", f'expected True, False or "continue", got {value!r}')
    return value in (True, "true")


def check_metadata(metadata: object) -> dict[str, Any]:
    """Return metadata as plain JSON values: datetimes and UUIDs become text. At most 1 MiB."""
    if not isinstance(metadata, Mapping) or not all(isinstance(key, str) for key in metadata):
        raise invalid_field("metadata", f"expected an object with text keys, got {metadata!r}")
    try:
        written = exact_json.dumps(dict(metadata))
    except orjson.JSONEncodeError as problem:
        raise invalid_field("metadata", f"can't be stored: {problem}") from problem
    if exact_json.has_nul(written):
        raise invalid_field("metadata", "must not contain the NUL character")
    plain: dict[str, Any] = exact_json.loads(written)
    size = metadata_bytes(plain)
    if size > METADATA_MAX_BYTES:
        raise invalid_field("metadata", f"at most {METADATA_MAX_BYTES} bytes of JSON, got {size}")
    return plain


def metadata_bytes(metadata: Mapping[str, Any]) -> int:
    """Return the size that counts towards the limit. A callback's response has its own limit."""
    counted = {key: value for key, value in metadata.items() if key != RESULT_KEY}
    try:
        text = orjson.dumps(counted)
    except orjson.JSONEncodeError:  # SQL can store integers of more than 64 bits.
        text = json.dumps(counted, ensure_ascii=False, separators=(",", ":")).encode()
    return exact_json.size_in_jsonb(text)


def merge_metadata(metadata: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the metadata with the changes applied.

    Metadata that SQL made larger than the limit may only shrink. Raises ValidationError.
    """
    merged = {**metadata, **changes}
    size = metadata_bytes(merged)
    if size > METADATA_MAX_BYTES and size > (before := metadata_bytes(metadata)):
        raise invalid_field(
            "metadata",
            f"would grow from {before} to {size} bytes of JSON; at most {METADATA_MAX_BYTES} are "
            "allowed",
            hint="store large values in your own table, and their key in the metadata",
        )
    return merged


def _check_by_args(value: object) -> bool | list[str]:
    if isinstance(value, bool):
        return value
    names = list(value) if isinstance(value, Sequence) and not isinstance(value, str) else []
    if not names or not all(isinstance(name, str) and name for name in names):
        raise invalid_field(
            "by_args", f"expected True, False or a list of field names, got {value!r}"
        )
    return names


def _check_by_queue(value: object) -> bool:
    if not isinstance(value, bool):
        raise invalid_field("by_queue", f"expected True or False, got {value!r}")
    return value


def _check_period(value: object) -> int:
    if isinstance(value, timedelta):
        if value.microseconds:
            raise invalid_field("by_period", f"must be whole seconds, got {value.total_seconds()}")
        value = int(value.total_seconds())
    return check_whole_number(value, "by_period", 1, UNIQUE_PERIOD_MAX_S)


def _check_states(value: object) -> list[str]:
    states = list(value) if isinstance(value, Sequence | set | frozenset) else []
    if not states or isinstance(value, str):
        raise invalid_field("by_states", f"expected a list of states, got {value!r}")
    for state in states:
        if state not in list(JobState):
            raise invalid_field(
                "by_states", f"unknown state {state!r}; {suggestion(state, JobState)}"
            )
    return [str(state) for state in JobState if state in states]


def _check_key(value: object) -> str:
    if not isinstance(value, str) or not 1 <= len(value) <= UNIQUE_KEY_MAX_CHARS:
        raise invalid_field(
            "key", f"expected 1 to {UNIQUE_KEY_MAX_CHARS} characters, got {value!r}"
        )
    if "\0" in value or any("\ud800" <= char <= "\udfff" for char in value):
        raise invalid_field("key", "must not contain NUL characters or lone surrogates")
    return value


def _check_on_conflict(value: object) -> str:
    policies = get_args(OnConflict)
    if value not in policies:
        raise invalid_field("on_conflict", f"got {value!r}; {suggestion(value, policies)}")
    return str(value)


JOB_OPTIONS: Final = options_of(JobOptions)
DEFAULTS: Final = {name: option.default for name, (_, option) in JOB_OPTIONS.items()}
UNIQUE_OPTIONS: Final = options_of(UniqueOpts)


class Unchanged(Enum):
    """The value of an argument that was left out, because None removes a limit."""

    UNCHANGED = "unchanged"


UNCHANGED: Final = Unchanged.UNCHANGED
