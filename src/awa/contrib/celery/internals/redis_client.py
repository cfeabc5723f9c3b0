"""Emulate the Redis commands that applications use to inspect their queues."""

import base64
import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, Final, NoReturn, Self

from kombu.utils import json as kombu_json

from awa.contrib.celery.database import database_of
from awa.contrib.celery.internals.control import (
    LISTED_MAX_TASKS,
    ListedTask,
    as_kombu_errors,
    list_tasks,
    measure,
)
from awa.contrib.celery.messages import BODY, JSON, body_of, delivery_of, headers_of
from awa.core.errors import ValidationError

# Where kombu keeps the messages that workers hold: running tasks, and those with an ETA.
_HELD: Final = "unacked"
_HELD_INDEX: Final = "unacked_index"

Name = str | bytes


class _Commands:
    """Methods that Redis's client and its pipelines share."""

    def close(self) -> None:
        """Do nothing, because all clients share a pool."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class RedisClient(_Commands):
    """Shows each queue as a list of its due tasks, newest first. It can't write."""

    def __init__(self, url: str) -> None:
        self._url = url

    def ping(self) -> bool:
        """Return True if the database responds."""
        with as_kombu_errors():
            return bool(database_of(self._url).rows("celery/identity"))

    def llen(self, name: Name) -> int:
        """Return the number of due jobs of a queue."""
        with as_kombu_errors():
            return measure(database_of(self._url), _text(name))[0]

    def lrange(self, name: Name, start: int, end: int) -> list[bytes]:
        """Return the messages at these positions in a queue."""
        due = self._tasks("celery/due_tasks", queue=_text(name), start=start, end=end)
        return [json.dumps(_message(task)).encode() for task in due]

    def lindex(self, name: Name, index: int) -> bytes | None:
        """Return the message at a position in a queue. The oldest is at -1."""
        return next(iter(self.lrange(name, index, index)), None)

    def keys(self, pattern: Name = "*") -> list[bytes]:
        """Return the names of the queues that have due jobs."""
        with as_kombu_errors():
            rows = database_of(self._url).rows("celery/queue_names", limit=LISTED_MAX_TASKS)
        names = (name for (name,) in rows if fnmatchcase(name, _text(pattern)))
        return [name.encode() for name in names if self.llen(name)]

    def scan_iter(
        self, match: Name | None = None, count: int | None = None, _type: str | None = None
    ) -> Iterator[bytes]:
        """Yield what `keys` returns."""
        return iter(self.keys(match or "*") if (_type or "list").lower() == "list" else ())

    def scan(self, cursor: int = 0, *args: Any, **options: Any) -> tuple[int, Sequence[bytes]]:
        """Return all keys as one page."""
        return 0, [*self.scan_iter(*args, **options)]

    def exists(self, *names: Name) -> int:
        """Return how many of these queues have due jobs."""
        return sum(bool(self.llen(name)) for name in names)

    def type(self, name: Name) -> bytes:
        """Return the type of a key."""
        return b"list" if self.llen(name) else b"none"

    def hgetall(self, name: Name) -> dict[bytes, bytes]:
        """Return the claimed and scheduled tasks for `unacked`, with their routes."""
        entries = {}
        for task in self._held() if _text(name) == _HELD else ():
            message = _message(task)
            route = message["properties"]["delivery_info"]
            entry = [message, route["exchange"], route["routing_key"]]
            entries[str(task.job_id).encode()] = json.dumps(entry).encode()
        return entries

    def hvals(self, name: Name) -> list[bytes]:
        """Return the values of `hgetall`."""
        return [*self.hgetall(name).values()]

    def hlen(self, name: Name) -> int:
        """Return the size of `hgetall`."""
        return len(self._held()) if _text(name) == _HELD else 0

    def zcard(self, name: Name) -> int:
        """Return the number of claimed and scheduled tasks for `unacked_index`."""
        return len(self._held()) if _text(name) == _HELD_INDEX else 0

    def pipeline(self, *_: Any, **__: Any) -> Pipeline:
        """Return an object that collects commands. They don't share a snapshot."""
        return Pipeline(self)

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"the broker awa:// has no Redis command {name!r}, only those that read queues; "
            "connect to Redis with a client of your own"
        )

    def _held(self) -> list[ListedTask]:
        scheduled = self._tasks("celery/scheduled_tasks", queues=None)
        return self._tasks("celery/claimed_tasks") + scheduled

    def _tasks(self, statement: str, **params: Any) -> list[ListedTask]:
        with as_kombu_errors():
            return list_tasks(database_of(self._url), statement, **params)


class Pipeline(_Commands):
    """Collects commands until `execute`."""

    def __init__(self, client: RedisClient) -> None:
        self._client = client
        self._commands: list[Callable[[], object]] = []

    def execute(self) -> list[object]:
        """Return the reply to each command."""
        commands, self._commands = self._commands, []
        return [command() for command in commands]

    def __getattr__(self, name: str) -> Callable[..., Pipeline]:
        command = getattr(self._client, name)

        def collect(*args: Any, **options: Any) -> Pipeline:
            self._commands.append(partial(command, *args, **options))
            return self

        return collect


def _message(task: ListedTask) -> dict[str, Any]:
    """Return a task as kombu stores it in Redis. Only JSON is decoded for that."""
    meta = task.meta
    if content := meta.get("_call", {}).get("content"):
        body = json.loads(task.args_json).get(BODY)
    else:
        call: object = None
        with suppress(ValidationError):  # after a wrong edit, which the task's worker reports
            call = body_of(task.args_json, meta, lambda text, *_: kombu_json.loads(text))
        body = base64.b64encode(kombu_json.dumps(call).encode()).decode()
        content = (JSON, "utf-8")
    delivery = delivery_of(meta, task.queue, task.attempt)
    return {
        "body": body,
        "content-type": content[0],
        "content-encoding": content[1],
        "headers": headers_of(task.kind, meta),
        "properties": {
            "correlation_id": meta["id"],
            "delivery_info": {name: delivery[name] for name in ("exchange", "routing_key")},
            "priority": delivery["priority"] or 0,
            "body_encoding": "base64",
            "delivery_tag": str(task.job_id),
        },
        "created": task.created_s,  # pretix reads the age of a queue from it
    }


def _text(name: Name) -> str:
    return name.decode() if isinstance(name, bytes) else name
