"""Find what an application relies on that works differently on Awa, or not at all."""

from collections.abc import Callable, Iterator
from typing import Any, Final

from celery import VERSION, __version__, signals
from celery.app import defaults
from celery.worker.control import Panel
from kombu.utils.imports import symbol_by_name

from awa.contrib.celery.database import uses_django
from awa.contrib.celery.internals.locks import lock_library, lock_warning
from awa.contrib.celery.internals.steps import POOLS, consumes, pool_name
from awa.contrib.celery.internals.transport import joins_transactions
from awa.core.checks import check_kind, check_queue
from awa.core.errors import ValidationError

_EVENTS: Final = "there are no events for Flower; use the console (`awa serve`) and its metrics"
_LOG: Final = "set AWA_LOG_LEVEL and --log-format, or start the worker with `celery worker`"
NO_BATCHES: Final = "celery-batches needs Celery's own consumer"
_QUEUE_ORDER: Final = "queues take turns; use priorities, or weights with `awa worker run`"
_NO_BROKER: Final = "there is no broker; set connection options in the database URL"
# Maps the names or prefixes of ignored settings to an explanation. The first match applies, and
# None means that the setting works.
_WITHOUT_EFFECT: Final[dict[str, str | None]] = {
    **dict.fromkeys(("broker_url", "broker_read_url", "broker_write_url", "broker_transport_opt")),
    "broker_": _NO_BROKER,
    "task_publish_retry": "a publish that fails raises OperationalError, and isn't repeated",
    "task_compression": "PostgreSQL compresses large arguments",
    "task_default_delivery_mode": "every job is durable",
    "task_send_sent_event": _EVENTS,
    "event_": _EVENTS,
    "worker_send_task_events": _EVENTS,
    "control_": "use the console, `awa queue` and `awa rule` instead of remote control",
    **dict.fromkeys(("worker_concurrency", "worker_disable_rate_limits", "worker_deduplicate")),
    **dict.fromkeys(("worker_max_tasks_per_child", "worker_max_memory_per_child")),
    **dict.fromkeys(("worker_direct", "worker_timer", "worker_enable_remote_control")),
    "worker_pool_": "it configures Celery's own pool",
    "worker_pool": None,
    "worker_autoscaler": "a worker starts processes when it needs them, and keeps them",
    "worker_prefetch": "a worker claims jobs in advance only while they are short",
    "worker_state_db": "revocations are stored in the database",
    "worker_": "it configures Celery's own worker",
    "result_chord_retry_interval": "chords don't poll",
    "result_chord_expires": "an incomplete chord is kept for 30 days",
}
# Settings that work only with `celery worker`.
_OF_THE_COMMAND: Final = {
    "worker_hijack_root_logger": _LOG,
    "worker_log_": _LOG,
    "worker_task_log_": _LOG,
    "worker_redirect_stdouts": _LOG,
    "worker_soft_shutdown_timeout": "set AWA_SHUTDOWN_TIMEOUT_S",
}
_SIGNALS_NOT_SENT: Final = (
    *("heartbeat_sent", "task_rejected", "task_unknown", "worker_before_create_process"),
)


def obstacles(app: Any) -> Iterator[str]:
    """Yield a sentence for each part of an application that fails on Awa."""
    conf = app.conf
    if not (5, 3) <= VERSION[:2] <= (5, 7):
        yield f"Celery {__version__} isn't supported; use 5.3 to 5.7"
    if conf.task_protocol != 2:
        yield "task_protocol = 1 is refused; remove that setting"
    if str(conf.result_backend).startswith("rpc"):
        yield "the result backend rpc:// needs an AMQP broker; use awa://"
    for queue in app.amqp.queues.values():
        if queue.alias:
            yield f"the Broadcast {queue.alias!r} is refused; give each worker a queue of its own"
        else:
            yield from _invalid("queue", queue.name, check_queue)
    for name, task in app.tasks.items():
        yield from _invalid("task", name, check_kind)
        if is_batched(task):
            yield f"the task {name!r} fails: {NO_BATCHES}"
        elif task.Strategy != "celery.worker.strategy:default":
            yield f"the Strategy of the task {name!r} isn't called: each job runs the task once"
    for step in map(symbol_by_name, app.steps["consumer"]):
        if consumes(step):
            yield f"the bootstep {step.__name__} doesn't start: it needs a broker for its messages"


def differences(app: Any, *, is_hosted: bool, pool: str | None = None) -> Iterator[str]:
    """Yield a sentence for each part of an application that is ignored or behaves differently.

    `is_hosted` means `awa worker run` instead of `celery worker`. `pool` overrides `worker_pool`.
    """
    conf = app.conf
    of_command = _OF_THE_COMMAND if is_hosted else dict.fromkeys(_OF_THE_COMMAND)
    table = {**of_command, **_WITHOUT_EFFECT}
    for name, default in defaults.DEFAULTS.items():
        match = next((start for start in table if name.startswith(start)), None)
        if match and (instead := table[match]) and conf.get(name) != default:
            yield f"{name} has no effect: {instead}"
    for name in sorted(conf.broker_transport_options.keys() - {"schedules", "transactions"}):
        instead = _QUEUE_ORDER if name == "queue_order_strategy" else _NO_BROKER
        yield f"broker_transport_options[{name!r}] has no effect: {instead}"
    if pool_name(conf.worker_pool) is None:
        yield (
            "worker_pool isn't supported, so `celery worker` refuses it and `awa worker run` uses "
            f"processes: Awa has the pools {', '.join(POOLS)}"
        )
    if (pool := pool or pool_name(conf.worker_pool)) in ("solo", "threads"):
        yield (
            f"the pool {pool} shares its process with the heartbeat, so a task that holds the GIL "
            "counts as lost after AWA_RUNTIME_STALE_S under `celery worker`, and after up to "
            "5 minutes under `awa worker run`; use prefork for such tasks"
        )
    if joins_transactions(conf.broker_transport_options) and uses_django():
        libraries = {lock_library(task.__class__) for task in app.tasks.values()}
        yield from map(lock_warning, sorted(filter(None, libraries)))
    for name, command in sorted(Panel.data.items()):
        if not getattr(command, "__module__", "").startswith("celery."):
            yield f"the remote control command {name!r} isn't called: no message reaches a worker"
    for name in _SIGNALS_NOT_SENT:
        if getattr(getattr(signals, name, None), "receivers", None):
            yield f"the signal {name} isn't sent"


def is_batched(task: Any) -> bool:
    """Return whether a task's function expects a list of requests."""
    return any(base.__module__ == "celery_batches" for base in task.__class__.__mro__)


def _invalid(noun: str, name: str, check: Callable[[str], object]) -> Iterator[str]:
    try:
        check(name)
    except ValidationError as problem:
        yield f"the name of the {noun} {name!r} is refused: {problem.message}"
