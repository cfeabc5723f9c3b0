"""The kombu transport. It publishes tasks as jobs, and Awa's worker takes them."""

import math
import re
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple, NoReturn

import click
import orjson
from amqp.protocol import queue_declare_ok_t
from celery import _state, signals
from kombu import compression, serialization
from kombu.transport import base
from kombu.utils import json as kombu_json
from kombu.utils.imports import symbol_by_name

from awa.contrib.celery.database import database_of, in_atomic, is_ours, plain_url
from awa.contrib.celery.internals import control
from awa.contrib.celery.internals.control import as_kombu_errors
from awa.contrib.celery.internals.locks import lock_library, lock_warning
from awa.contrib.celery.internals.redis_client import RedisClient
from awa.contrib.celery.internals.reprs import shown_of
from awa.contrib.celery.messages import Message, Parameters, job_priority, to_job
from awa.core.context import refuse_in_workflow
from awa.core.errors import ValidationError
from awa.core.logs import Log
from awa.core.support.annotations import signature_of

CACHED_MAX_TASKS: Final = 4096
# Options of `apply_async` that Celery also passes as properties, and those that only AMQP needs.
_NOT_KEPT: Final = frozenset({"delivery_mode", "expiration", "reply_to", "correlation_id"})
_PLAIN: Final = (str, int, bool, type(None))
_NO_EVENTS: Final = (
    "Flower and `celery events` don't work with awa://, because it carries no events. "
    "Use Awa's console instead: awa serve"
)
_NO_CONSUMERS: Final = (
    "Only Awa's worker consumes from awa://. Start it with `awa worker run MODULE:APP`, or with "
    "`celery worker` and the pool prefork, threads or solo."
)


class _Publish(NamedTuple):
    """The parts of a task that kombu doesn't pass on. It sends 0 for a missing priority."""

    has_priority: bool = True
    queues: Sequence[Any] = ()  # which kombu would declare
    body: Any = None


_UNKNOWN: Final = _Publish()
_publishing: Final[ContextVar[tuple[_Publish, Any]]] = ContextVar("awa_celery_publishing")
# Celery sends a command on one connection, and reads the replies on another.
_replies: Final[ContextVar[list[Any]]] = ContextVar("awa_celery_replies")

log = Log("awa.celery")


@signals.before_task_publish.connect
def _note_publish(properties: Any = None, declare: Any = None, body: Any = None, **_: Any) -> None:
    has_priority = (properties or {}).get("priority") is not None
    _publishing.set((_Publish(has_priority, tuple(declare or ()), body), declare))


@signals.worker_init.connect
def _take_over(sender: Any = None, **_: Any) -> None:
    """Put Awa's steps into a worker that Celery starts. It has loaded this module just before."""
    from celery.worker import WorkController

    if isinstance(sender, WorkController) and is_ours(sender.app.conf.broker_read_url):
        from awa.contrib.celery.internals.steps import HostedWorker

        if not isinstance(sender, HostedWorker):
            # By name, because the worker is built on this module.
            steps = symbol_by_name("awa.contrib.celery.command:CommandSteps")
            sender.Blueprint = steps
            sender.use_eventloop = False


@signals.beat_init.connect
def _share_ticks(**_: Any) -> None:
    # By name, because that module is built on this one.
    symbol_by_name("awa.contrib.celery.internals.beat:share_ticks")()


def joins_transactions(options: Mapping[str, Any] | None) -> bool:
    """Return whether `broker_transport_options` let a publish join Django's transaction."""
    setting = (options or {}).get("transactions", True)
    if not isinstance(setting, bool):
        raise ValidationError(
            f"broker_transport_options['transactions'] is {setting!r}", hint="use True or False"
        )
    return setting


class Channel(base.StdChannel):
    """The part of an AMQP channel that publishing and monitoring need."""

    def __init__(self, transport: Transport) -> None:
        self.connection: Transport | None = transport
        self.events: dict[str, set[Any]] = defaultdict(set)
        self._url = transport.client.hostname
        self._transport = transport
        self._publish = _UNKNOWN

    @property
    def client(self) -> RedisClient:
        """A stand-in for the Redis client, which applications use to inspect their queues."""
        return RedisClient(self._url)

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
        stored = {k: v for k, v in properties.items() if v is not None and k not in _NOT_KEPT}
        self._publish, declare = _publishing.get((_UNKNOWN, None))
        _publishing.set((_UNKNOWN, None))
        if isinstance(declare, list):
            declare.clear()  # declaring a queue would take a fifth of the time
        if priority is not None and self._publish.has_priority:
            stored["priority"] = priority
        return Message(headers, stored, body, content_type, content_encoding)

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        with as_kombu_errors():
            if "task" in message.headers:
                self._publish_task(message, exchange, routing_key)
            elif _is_control(exchange):
                if not exchange.startswith("reply."):  # of a worker that reads from another broker
                    self._run_command(message)
            elif "hostname" not in message.headers:  # events have that header, and are dropped
                raise ValidationError(
                    "awa:// only carries Celery's tasks of protocol 2",
                    hint="remove task_protocol = 1, and send other messages through another broker",
                )

    def _publish_task(self, message: Message, exchange: str, routing_key: str) -> None:
        refuse_in_workflow("publish a Celery task")
        publish, self._publish = self._publish, _UNKNOWN
        app, task = _find_task(self._url, message.headers["task"])
        shown = shown_of(app, message.headers, publish.body)
        message = message._replace(
            headers=_as_json(message.headers), properties=_encodable(message.properties)
        )
        parameters = Parameters() if task is None else parameters_of(task.run)
        joins = joins_transactions(self._transport.client.transport_options)
        if joins and (library := lock_library(task.__class__)) and in_atomic():
            _warn_once(lock_warning(library))
        for queue in _queues(app, exchange, routing_key, publish.queues):
            declared = dict.get(app.amqp.queues, queue)
            route = {"route": [queue, exchange, routing_key]} if exchange and declared else {}
            job = to_job(
                message,
                parameters,
                queue=queue,
                priority=job_priority(
                    message.properties.get("priority"), _greatest_priority(app, declared)
                ),
                max_retries=None if task is None else _max_retries(task, message.headers),
                shown=shown | route,
            )
            database_of(self._url).publish(job, message.headers.get("group"), joins=joins)

    def _run_command(self, message: Message) -> None:
        """Carry out a remote control command, and reply for each worker in the same format."""
        command = serialization.loads(*message[2:], accept=[message.content_type])
        serializer = serialization.registry.type_to_name[message.content_type]
        replies: list[Any] = []
        _replies.set(replies)
        for reply in control.run_command(
            _applications(self._url)[0], database_of(self._url), command
        ):
            content_type, encoding, body = serialization.dumps(reply, serializer)
            content = {"content_type": content_type, "content_encoding": encoding}
            headers = {"ticket": command["ticket"]}
            replies.append(base.Message(body, headers=headers, channel=self, **content))

    def basic_consume(self, queue: str, callback: Any = None, **_: Any) -> None:
        self._transport.on_reply = callback
        if not (_is_control(queue) and ".reply." in queue):
            refusal = _NO_EVENTS if queue.startswith("celeryev") else _NO_CONSUMERS
            log.error("%s", refusal)  # a thread ends silently with SystemExit
            raise SystemExit(refusal)

    def basic_get(self, *_: Any, **__: Any) -> NoReturn:
        raise NotImplementedError(_NO_CONSUMERS)

    def queue_purge(self, queue: str, **_: Any) -> int:
        return control.purge(database_of(self._url), queue)

    def queue_declare(self, queue: str = "", passive: bool = False, **_: Any) -> Any:
        if queue and not (_is_control(queue) or queue.startswith("celeryev")):
            # Only a passive declaration needs the queue's length.
            uncounted = control.unless_producer(f"the queue {queue!r} is declared with length 0")
            with as_kombu_errors(), nullcontext() if passive else uncounted:
                return queue_declare_ok_t(queue, *control.measure(database_of(self._url), queue))
        return queue_declare_ok_t(queue, 0, 0)

    def _size(self, queue: str) -> int:
        """Return the length of a queue, like the channels of Redis and SQS."""
        return self.client.llen(queue)

    def close(self) -> None:
        self.connection = None

    def _not_needed(self, *_: Any, **__: Any) -> None:
        """Accept a declaration. Awa's queues need none."""

    exchange_declare = queue_bind = queue_delete = basic_cancel = basic_qos = _not_needed


class Transport(base.Transport):
    """The transport for `awa://` and `awa+postgresql://…`.

    It also acts as kombu's connection object, because `Database` manages the real connections.
    """

    Channel = Channel
    can_parse_url = True
    driver_type = driver_name = "awa"

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.on_reply: Any = None
        if "celery.beat" in sys.modules:  # `celery --quiet beat` connects after `beat_init`
            _share_ticks()
        command = click.get_current_context(silent=True)
        if command is not None and command.command.name == "flower":
            raise SystemExit(_NO_EVENTS)

    def establish_connection(self) -> Transport:
        return self

    def create_channel(self, connection: Transport) -> Any:
        return Channel(self)

    def close_connection(self, connection: Transport) -> None:
        """Do nothing, because all connections share a pool."""

    def drain_events(self, connection: Transport, **_: Any) -> None:
        if not (replies := _replies.get(None)):
            raise TimeoutError("there are no more replies")
        self.on_reply(replies.pop(0))

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        if is_ours(uri):
            return uri
        return f"awa+{uri if include_password else without_secrets(uri)}"


def broker_urls() -> set[str]:
    """Return the broker URLs of this program's applications that use Awa."""
    confs = [app.conf for app in list(_state._get_active_apps())]
    urls = (url for conf in confs for url in (conf.broker_read_url, conf.broker_write_url))
    return {url for url in urls if is_ours(url)}


def without_secrets(url: str) -> str:
    """Return a URL without its user, password and parameters."""
    return re.sub("://.*@", "://", url).partition("?")[0]


def _is_control(name: str) -> bool:
    return name.endswith(".pidbox")


@cache
def _warn_once(warning: str) -> None:
    log.warning("Celery: %s", warning)


def _applications(url: str) -> list[Any]:
    """Return the applications that publish to a URL, the current one first."""
    current = _state.get_current_app()
    apps = (current, *(app for app in list(_state._get_active_apps()) if app.configured))
    return [app for app in apps if _publishes_to(app, url)] or [current]


def _publishes_to(app: Any, url: str) -> bool:
    write_url = app.conf.broker_write_url
    return is_ours(write_url) and plain_url(write_url) == plain_url(url)


def _find_task(url: str, name: str) -> tuple[Any, Any]:
    """Return the application that publishes, and its task if this program has it."""
    current = _state.get_current_app()
    is_only = len(_state._get_active_apps()) == 1  # which saves reading its settings
    if name in current._tasks and (is_only or _publishes_to(current, url)):
        return current, current._tasks[name]
    apps = _applications(url)
    return next(((app, app._tasks[name]) for app in apps if name in app._tasks), (apps[0], None))


@lru_cache(CACHED_MAX_TASKS)
def parameters_of(function: Any) -> Parameters:
    """Return the parameters of a task's function."""
    declared = list(signature_of(function).parameters.values())
    names = [param.name for param in declared if param.kind <= param.POSITIONAL_OR_KEYWORD]
    rest = next((param.name for param in declared if param.kind is param.VAR_POSITIONAL), "args")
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
    limit = queue and (queue.max_priority or (queue.queue_arguments or {}).get("x-max-priority"))
    greatest: int | None = limit or app.amqp.queues.max_priority
    return greatest


def _queues(app: Any, exchange: str, routing_key: str, named: Sequence[Any]) -> list[str]:
    """Return the queues that an AMQP broker would route a message to."""
    if not exchange:
        return [routing_key]
    queues = {
        declared.name: declared for declared in named if hasattr(declared, "bindings")
    } | dict(app.amqp.queues)
    names = [
        queue.name
        for queue in queues.values()
        if any(_matches(binding, exchange, routing_key) for binding in (queue, *queue.bindings))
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
    stored = {**headers, "id": str(headers["id"]), "argsrepr": None, "kwargsrepr": None}
    return orjson.loads(kombu_json.dumps(stored))


def _encodable(properties: Mapping[str, Any]) -> dict[str, Any]:
    """Return the properties that JSON can carry. Applications pass options of their own there."""
    encodable = {}
    for name, value in properties.items():
        with suppress(TypeError):  # objects that only an AMQP broker needs
            encodable[name] = (
                value if type(value) in _PLAIN else orjson.loads(kombu_json.dumps(value))
            )
    return encodable
