"""The kombu transport. It publishes tasks as jobs, and revokes them; Awa's worker consumes."""

from __future__ import annotations

import inspect
import math
import re
from collections import defaultdict
from collections.abc import Mapping
from contextvars import ContextVar
from functools import lru_cache
from typing import Any, Final, NoReturn

import orjson
from celery import _state, signals, states
from kombu import compression, serialization
from kombu.exceptions import OperationalError
from kombu.transport import base
from kombu.utils import json as kombu_json

from awa.contrib.celery.database import database_of, is_ours
from awa.contrib.celery.messages import JSON, Message, Parameters, job_priority, stamp_keys, to_job
from awa.core.errors import DatabaseError, ValidationError
from awa.core.logs import Log

CACHED_MAX_TASKS: Final = 4096
# Options of `apply_async` that Celery also passes as properties, and those that only AMQP needs.
_NOT_KEPT: Final = frozenset({"delivery_mode", "expiration", "reply_to", "correlation_id"})
_NOT_STARTED: Final = frozenset({states.PENDING, states.RECEIVED, states.RETRY})
_PLAIN: Final = (str, int, bool, type(None))

# Whether the task that is being published has a priority, and the queues that kombu would declare.
_publishing: Final[ContextVar[tuple[bool, list[Any] | None]]] = ContextVar("awa_celery_publishing")
# Celery reads the replies to a command through another connection than it has sent it with.
_replies: Final[ContextVar[list[Any]]] = ContextVar("awa_celery_replies")

log = Log("awa.celery")


@signals.before_task_publish.connect
def _note_publish(properties: Any = None, declare: list[Any] | None = None, **_: Any) -> None:
    """Keep what kombu doesn't pass on. It sends 0 for a task without a priority."""
    _publishing.set(((properties or {}).get("priority") is not None, declare))


class Channel(base.StdChannel):
    """The part of an AMQP channel that publishing needs."""

    def __init__(self, transport: Transport) -> None:
        self.connection: Transport | None = transport
        self.events: dict[str, set[Any]] = defaultdict(set)
        self._url = transport.client.hostname
        self._transport = transport

    def prepare_message(  # noqa: PLR0917 - kombu's signature
        self,
        body: Any,
        priority: int | None,
        content_type: str,
        content_encoding: str,
        headers: dict[str, Any],
        properties: dict[str, Any],
    ) -> Message:
        if codec := headers.get("compression"):
            body = compression.decompress(body, codec)
        kept = {k: v for k, v in properties.items() if v is not None and k not in _NOT_KEPT}
        has_priority, declare = _publishing.get((True, None))
        if isinstance(declare, list):
            declare.clear()  # declaring a queue would take a fifth of the time
        if priority is not None and has_priority:
            kept["priority"] = priority
        return Message(headers, kept, body, content_type, content_encoding)

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        try:
            if "task" in message.headers:
                self._publish_task(message, exchange, routing_key)
            elif exchange.endswith(".pidbox"):
                self._answer(serialization.loads(*message[2:]))
            elif "hostname" not in message.headers:  # events have that header, and are dropped
                raise ValidationError(
                    "awa:// only carries Celery's tasks of protocol 2",
                    hint="remove task_protocol = 1, and send other messages through another broker",
                )
        except DatabaseError as problem:
            raise OperationalError(str(problem)) from problem

    def _publish_task(self, message: Message, exchange: str, routing_key: str) -> None:
        app, task = _find_task(message.headers["task"])
        message = message._replace(
            headers=_as_json(message.headers), properties=_plain_only(message.properties)
        )
        parameters = Parameters() if task is None else _parameters(task.run)
        for queue in _queues(app, exchange, routing_key):
            declared = dict.get(app.amqp.queues, queue)
            job = to_job(
                message,
                parameters,
                queue=queue,
                priority=job_priority(
                    message.properties.get("priority"), _greatest_priority(app, declared)
                ),
                max_retries=None if task is None else _max_retries(task, message.headers),
            )
            database_of(self._url).publish(job, message.headers.get("group"))

    def _answer(self, command: Mapping[str, Any]) -> None:
        """Carry out a remote control command, and reply for each worker that is alive."""
        answer = "pong" if command["method"] == "ping" else self._control(command)
        replies: list[Any] = []
        _replies.set(replies)
        if answer is None or "ticket" not in command:
            return
        stale_s = database_of(self._url).connector.settings.runtime_stale_s
        for (name,) in database_of(self._url).rows("celery/workers", stale_s=stale_s):
            if name in (command["destination"] or [name]):
                body = kombu_json.dumps({name: {"ok": answer}})
                headers = {"ticket": command["ticket"]}
                replies.append(base.Message(body, content_type=JSON, headers=headers, channel=self))

    def _control(self, command: Mapping[str, Any]) -> str | None:
        arguments, task_ids = command["arguments"], []
        if command["method"] == "revoke":
            given = arguments["task_id"]
            keys = task_ids = list(map(str, given if isinstance(given, list) else [given]))
        elif command["method"] == "revoke_by_stamped_headers":
            keys = stamp_keys(arguments["headers"])
        else:
            log.warning(
                "Celery's remote control command %r has no effect on Awa; use the console, "
                "`awa queue` or `awa rule`",
                command["method"],
            )
            return None
        claimed = database_of(self._url).rows(
            "awa.celery_revoke",
            keys=keys,
            terminate=bool(arguments.get("terminate")),
            report=bool(signals.task_revoked.receivers),
        )
        app = _state.get_current_app()
        if app.conf.result_backend:
            for task_id in set(task_ids).difference(*claimed):  # their workers decide
                state = app.backend.get_state(task_id)
                is_stopped = arguments.get("terminate") and state not in states.READY_STATES
                if is_stopped or state in _NOT_STARTED:
                    app.backend.mark_as_revoked(task_id, "revoked")
        return "revoked"

    def basic_consume(self, queue: str, callback: Any = None, **_: Any) -> None:
        self._transport.on_reply = callback
        if not queue.endswith(".pidbox") or ".reply." not in queue:
            raise SystemExit(
                "Celery's own worker can't consume from awa://. Start the worker with: "
                "awa worker run MODULE:APP"
            )

    def queue_purge(self, *_: Any, **__: Any) -> NoReturn:
        raise NotImplementedError("awa:// can't purge; run: awa queue drain QUEUE")

    def queue_declare(self, queue: str = "", **_: Any) -> tuple[str, int, int]:
        return queue, 0, 0

    def close(self) -> None:
        self.connection = None

    def _not_needed(self, *_: Any, **__: Any) -> None:
        """Accept a declaration. Awa's queues need none."""

    exchange_declare = queue_bind = queue_delete = basic_cancel = basic_qos = _not_needed


class Transport(base.Transport):
    """`awa://` and `awa+postgresql://…`. It is its own connection, because `Database` has those."""

    Channel = Channel
    can_parse_url = True
    driver_type = driver_name = "awa"

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.on_reply: Any = None

    def establish_connection(self) -> Transport:
        return self

    def create_channel(self, connection: Transport) -> Any:
        return Channel(self)

    def close_connection(self, connection: Transport) -> None:
        """Do nothing, because all connections share a pool."""

    def drain_events(self, connection: Transport, **_: Any) -> None:
        if not (replies := _replies.get(None)):
            raise TimeoutError("there are no more replies")
        self.on_reply(replies.pop())

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        if is_ours(uri):
            return uri
        return f"awa+{uri if include_password else without_secrets(uri)}"


def broker_urls() -> set[str]:
    """Return the broker URLs of this program's applications that use Awa."""
    urls = (app.conf.broker_url for app in list(_state._get_active_apps()))
    return {url for url in urls if is_ours(url)}


def without_secrets(url: str) -> str:
    """Return a URL without its user, password and parameters."""
    return re.sub("://.*@", "://", url).partition("?")[0]


def _find_task(name: str) -> tuple[Any, Any]:
    """Return the application that publishes, and its task if this program has it."""
    current = _state.get_current_app()
    for app in (current, *list(_state._get_active_apps())):
        if name in app._tasks and is_ours(app.conf.broker_url):
            return app, app._tasks[name]
    return current, current._tasks.get(name)


@lru_cache(CACHED_MAX_TASKS)
def _parameters(function: Any) -> Parameters:
    declared = list(inspect.signature(function).parameters.values())
    names = [one.name for one in declared if one.kind <= one.POSITIONAL_OR_KEYWORD]
    rest = next((one.name for one in declared if one.kind is one.VAR_POSITIONAL), "args")
    return Parameters(names, rest)


def _max_retries(task: Any, headers: Mapping[str, Any]) -> float:
    """Return the limit that the task's `retry` applies."""
    limit = (getattr(task, "retry_kwargs", None) or {}).get("max_retries")
    if headers.get("retries"):
        limit = getattr(task, "override_max_retries", limit)
    limit = task.max_retries if limit is None else limit
    return math.inf if limit is None else float(limit)


def _greatest_priority(app: Any, queue: Any) -> int | None:
    """Return the greatest priority of a queue, if the application was written for RabbitMQ."""
    own = queue and (queue.max_priority or (queue.queue_arguments or {}).get("x-max-priority"))
    greatest: int | None = own or app.amqp.queues.max_priority
    return greatest


def _queues(app: Any, exchange: str, routing_key: str) -> list[str]:
    """Return the queues that an AMQP broker would route a message to."""
    if not exchange:
        return [routing_key]
    names = [
        queue.name
        for queue in app.amqp.queues.values()
        if any(_matches(one, exchange, routing_key) for one in (queue, *queue.bindings))
    ]
    if not names:
        raise ValidationError(
            f"no queue is bound to the exchange {exchange!r} with the key {routing_key!r}",
            hint="declare it in task_queues, or route the task with queue=",
        )
    return names


def _matches(binding: Any, exchange: str, routing_key: str) -> bool:
    if binding.exchange is None or binding.exchange.name != exchange:
        return False
    if binding.exchange.type == "fanout":
        if getattr(binding, "alias", None):
            raise ValidationError(
                f"awa:// can't send a task to every worker, as the Broadcast {exchange!r} asks",
                hint="give each worker a queue of its own",
            )
        return True
    if binding.exchange.type != "topic":
        return bool(binding.routing_key == routing_key)
    wildcards = {"*": r"\.[^.]+", "#": r"(\.[^.]+)*"}
    words = (wildcards.get(w, re.escape(f".{w}")) for w in binding.routing_key.split("."))
    return re.fullmatch("".join(words), f".{routing_key}") is not None


def _as_json(headers: Mapping[str, Any]) -> Any:
    """Return headers as plain JSON values, with kombu's markers for dates, UUIDs and the like."""
    kept = {**headers, "id": str(headers["id"]), "argsrepr": None, "kwargsrepr": None}
    return orjson.loads(kombu_json.dumps(kept))


def _plain_only(properties: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in properties.items() if isinstance(value, _PLAIN)}
