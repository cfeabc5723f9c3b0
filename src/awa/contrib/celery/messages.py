"""Convert Celery's messages to jobs and back.

A job stores the call's arguments under the names of the task's parameters. The rest of the message
goes into its metadata under `celery`, except for headers that have their default value.
"""

import base64
import json
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple
from uuid import NAMESPACE_OID, uuid5

from awa.core.arguments.celery_types import with_types, without_types
from awa.core.arguments.positions import take_later, take_leading
from awa.core.checks import (
    ARGS_MAX_BYTES,
    MAX_ATTEMPTS_DEFAULT,
    MAX_ATTEMPTS_MAX,
    METADATA_MAX_BYTES,
    PRIORITY_DEFAULT,
    PRIORITY_FIRST,
    PRIORITY_LAST,
    check_kind,
    check_queue,
)
from awa.core.errors import invalid_field
from awa.core.job import link_to_parent
from awa.core.tasks.prepare import NewJob

KEY: Final = "celery"
# These fields contain unnamed arguments, which could be secret. The prefix makes the console mask
# them.
CANVAS: Final = "secret_canvas"
BODY: Final = "secret_body"
# Marks the job of a schedule until its task is published, with the name of its entry.
TICK: Final = "_tick"
JSON: Final = "application/json"

DEFAULT_HEADERS: Final[dict[str, Any]] = {
    "lang": "py",
    "shadow": None,
    "eta": None,
    "expires": None,
    "group": None,
    "group_index": None,
    "retries": 0,
    "timelimit": [None, None],
    "parent_id": None,
    "origin": None,
    "ignore_result": None,
    "replaced_task_nesting": 0,
    "stamped_headers": None,
    "stamps": {},
}
NO_CANVAS: Final = dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))
# Workers build the two representations, which would keep values that were masked or edited.
_LEFT_OUT: Final = frozenset({"task", "argsrepr", "kwargsrepr", "compression"})
# PostgreSQL can't search JSON that contains a NUL or an unpaired surrogate.
_NOT_SEARCHABLE: Final = re.compile("\\\\u0000|[\ud800-\udfff]")
_encode: Final = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class Parameters(NamedTuple):
    """The names of a task's positional parameters and of its `*args`."""

    names: Sequence[str] = ()
    rest: str = "args"


class Message(NamedTuple):
    """A message of Celery's protocol 2. The headers and properties are plain JSON values."""

    headers: Mapping[str, Any]
    properties: Mapping[str, Any]
    body: bytes | str
    content_type: str
    content_encoding: str


def to_job(
    message: Message,
    parameters: Parameters,
    *,
    queue: str,
    priority: int,
    max_retries: float | None,
    shown: Mapping[str, Any],
) -> NewJob:
    """Return the job of a message. None in `max_retries` means unknown. Raises ValidationError.

    `shown` is what a worker needs to build `argsrepr`, `kwargsrepr` and `delivery_info`.
    """
    headers = message.headers
    meta = {
        name: value
        for name, value in headers.items()
        if name not in _LEFT_OUT and DEFAULT_HEADERS.get(name, ...) != value
    }
    meta["id"] = str(meta["id"])
    if meta.get("root_id") == meta["id"]:
        del meta["root_id"]
    form: dict[str, Any] = {"properties": message.properties, **shown}
    if max_retries is not None and max_retries < MAX_ATTEMPTS_MAX:
        form["max_retries"] = int(max_retries)
    args_json = _readable_args(message, parameters, form) or _opaque_args(message, form)
    if len(args_json) > ARGS_MAX_BYTES:
        raise invalid_field("args", f"at most {ARGS_MAX_BYTES} bytes of JSON, got {len(args_json)}")
    # Reserve one extra attempt for reporting a lost worker.
    attempts = max((max_retries or 0) + 2, MAX_ATTEMPTS_DEFAULT)
    options = {
        "kind": check_kind(headers["task"]),
        "queue": check_queue(queue),
        "priority": priority,
        "max_attempts": int(min(attempts, MAX_ATTEMPTS_MAX)),
        "metadata": {KEY: meta | {"_call": form}} | link_to_parent(),
    }
    if eta := headers.get("eta"):
        options["run_at"] = time_of(eta)
    return NewJob(args_json, options)


def time_of(header: str) -> datetime:
    """Return the time of `eta` or `expires`. Celery reads one without a time zone as UTC."""
    time = datetime.fromisoformat(header)
    return time if time.utcoffset() is not None else time.replace(tzinfo=UTC)


def _readable_args(message: Message, parameters: Parameters, form: dict[str, Any]) -> bytes | None:
    """Return the arguments by name, or None if JSON in PostgreSQL can't represent them."""
    if message.content_type != JSON:
        return None
    args, kwargs, canvas = json.loads(message.body)
    names = list(parameters.names[: len(args)])
    if not kwargs.keys().isdisjoint(names):
        names = []
    named = dict(zip(names, args, strict=False)) | kwargs
    if len(args) > len(names):
        rest = parameters.rest
        while rest in named:
            rest += "_"
        named[rest] = args[len(names) :]
        form["rest"] = rest
    if CANVAS in named or BODY in named:
        return None
    form["positional"] = names
    if '"__type__"' in str(message.body):
        plain, types = without_types(named)
        if types and len(_encode(types)) < METADATA_MAX_BYTES // 4:
            named = plain
            form["types"] = types
    if canvas := {name: part for name, part in (canvas or {}).items() if part}:
        # As text, because jsonb would reorder the keys of the arguments in it.
        text = json.dumps(canvas, separators=(",", ":"))
        form[CANVAS] = ""  # so that operations recognise a chain without reading the arguments
        (form if len(text) < METADATA_MAX_BYTES // 2 else named)[CANVAS] = text
    try:
        text = _encode(named)
    except ValueError:  # NaN
        return None
    return None if _NOT_SEARCHABLE.search(text) else text.encode()


def _opaque_args(message: Message, form: dict[str, Any]) -> bytes:
    for name in ("positional", "rest", "types", CANVAS):
        form.pop(name, None)
    form["content"] = [message.content_type, message.content_encoding]
    body = message.body.encode() if isinstance(message.body, str) else message.body
    return _encode({BODY: base64.b64encode(body).decode()}).encode()


def celery_metadata(
    metadata: Mapping[str, Any] | None, job_id: int, created_s: float
) -> dict[str, Any]:
    """Return the part of a job's metadata that describes its message.

    A job of a schedule, or one that wasn't published by Celery, gets a task id of its own.
    """
    stored = (metadata or {}).get(KEY)
    meta = stored if isinstance(stored, dict) else {}
    if "id" in meta:
        return meta
    return meta | {"id": str(uuid5(NAMESPACE_OID, f"{job_id} {created_s:.3f}"))}


def headers_of(kind: str, meta: Mapping[str, Any]) -> dict[str, Any]:
    """Return the headers of a job's message."""
    headers = {**DEFAULT_HEADERS, "stamps": {}, "root_id": meta["id"], **meta, "task": kind}
    headers.pop("_call", None)
    return headers


def delivery_of(meta: Mapping[str, Any], queue: str, attempt: int) -> dict[str, Any]:
    """Return the `delivery_info` of a job's message. A moved job has lost its route."""
    form = meta.get("_call", {})
    routed_to, *route = form.get("route") or [None]
    exchange, routing_key = route if routed_to == queue else ("", queue)
    return {
        "exchange": exchange,
        "routing_key": routing_key,
        "priority": form.get("properties", {}).get("priority"),
        "redelivered": attempt > meta.get("retries", 0) + 1,
    }


def body_of(
    args_json: str,
    meta: Mapping[str, Any],
    loads: Callable[[Any, str, str], Any],
    function: Callable[..., Any] | None = None,
) -> tuple[list[Any], dict[str, Any], dict[str, Any]]:
    """Return the positional and keyword arguments and the canvas of a job's message.

    `loads(data, content_type, content_encoding)` decodes what the application accepts. Without
    the task's `function`, all arguments after a renamed or removed one are returned by name.
    """
    form = meta.get("_call", {})
    if "content" in form:
        args, kwargs, canvas = loads(
            base64.b64decode(json.loads(args_json)[BODY]), *form["content"]
        )
        return args, kwargs, NO_CANVAS | (canvas or {})
    kwargs = loads(args_json, JSON, "utf-8")
    if not isinstance(kwargs, dict):
        raise invalid_field("args", f"expected an object, got {type(kwargs).__name__}")
    kwargs = with_types(kwargs, form.get("types"))
    text = kwargs.pop(CANVAS, None) or form.get(CANVAS)
    positional = form.get("positional", ())
    args = take_leading(kwargs, positional)
    if len(args) == len(positional):
        args += kwargs.pop(form.get("rest"), ())
    elif function is not None:
        rest = kwargs.pop(form.get("rest"), ())
        args += take_later(kwargs, rest, function, len(args))
    return args, kwargs, NO_CANVAS | (loads(text, JSON, "utf-8") if text else {})


def job_priority(priority: int | None, greatest: int | None) -> int:
    """Return Awa's priority for Celery's.

    As on Redis, 0 is first, with steps at 3, 6 and 9. If the queue has a `greatest` priority, which
    is a setting for RabbitMQ, that one is first.
    """
    if priority is None:
        return PRIORITY_LAST if greatest else PRIORITY_DEFAULT
    step = (greatest - priority) * PRIORITY_LAST // (greatest + 1) if greatest else priority // 3
    return min(max(PRIORITY_FIRST + int(step), PRIORITY_FIRST), PRIORITY_LAST)


def stamp_keys(stamps: Mapping[str, Any]) -> list[str]:
    """Return the keys under which tasks with these stamps are revoked."""
    return [
        json.dumps([name, stamp], default=str)
        for name, value in stamps.items()
        for stamp in (value if isinstance(value, list | tuple) else [value])
    ]
