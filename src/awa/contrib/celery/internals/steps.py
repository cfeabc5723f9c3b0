"""Celery's worker object, with the application's bootsteps and without Celery's pool and consumer.

Celery still reads the flags and settings, sends the signals, and starts and stops the steps.
"""

import logging
import os
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any, ClassVar, Final

from celery import VERSION, bootsteps, concurrency, signals
from celery.app import trace
from celery.worker import WorkController, components
from celery.worker.consumer import Consumer as CeleryConsumer
from kombu import Queue

POOLS: Final = ("prefork", "threads", "solo")
GREEN_POOLS: Final = (
    "The pools gevent and eventlet aren't supported, and `celery worker` refuses them. Use "
    "`--pool threads` with `--concurrency` for tasks that wait for the network, or prefork for "
    "tasks that need time limits."
)
CONSUMER_STEP: Final = components.Consumer


def pool_name(pool: Any) -> str | None:
    """Return which of POOLS a class or its name selects, or None."""
    pool_class = concurrency.get_implementation(pool)
    return next(
        (name for name in POOLS if issubclass(pool_class, concurrency.get_implementation(name))),
        None,
    )


def announce_process(hostname: str) -> None:
    """Send `worker_process_init`."""
    signals.worker_process_init.send(sender=process_sender(hostname))


def process_sender(hostname: str) -> str | None:
    """Return the sender of the signals about a process."""
    return hostname if VERSION >= (5, 7) else None


def _nothing(*_: object, **__: object) -> None:
    """Stand in for a method that Celery calls during a shutdown, which Awa carries out."""


class Pool(bootsteps.StartStopStep):
    """The step and the object `worker.pool`. It calls `on_start` where Celery would fork."""

    is_green = False
    signal_safe = True
    on_start: Callable[[], object] = staticmethod(_nothing)
    stop = close = terminate = _nothing

    def __init__(self, worker: Any, autoscale: Any = None, **_: Any) -> None:
        if isinstance(autoscale, str):
            autoscale = autoscale.split(",")
        worker.pool = self
        worker.hub = None
        worker.autoscale = autoscale
        worker.max_concurrency = worker.min_concurrency = None
        self.kind = pool_name(worker.pool_cls)
        greatest = int(autoscale[0]) if autoscale else worker.concurrency
        self.limit = self.num_processes = 1 if self.kind == "solo" else greatest
        if self.kind == "solo":
            announce_process(worker.hostname)

    def start(self, worker: Any) -> None:
        self.on_start()

    def restart(self) -> None:
        raise NotImplementedError  # which `worker.reload()` expects of most pools


class _Steps(bootsteps.Blueprint):
    """Orders the steps as Celery does, and leaves out Celery's own, except for `replaced`."""

    replaced: ClassVar[dict[Any, Any]] = {}

    def _finalize_steps(self, steps: Any) -> list[Any]:
        return [
            self.replaced.get(step, step)
            for step in super()._finalize_steps(steps)
            if step in self.replaced or not (is_celerys(step) or consumes(step))
        ]


def is_celerys(step: Any) -> bool:
    """Return whether a bootstep is a part of Celery."""
    return bool(step.__module__.startswith("celery.worker."))


def consumes(step: Any) -> bool:
    """Return whether a bootstep consumes messages from the broker."""
    return isinstance(step, type) and issubclass(step, bootsteps.ConsumerStep)


class Consumer:
    """The object `worker.consumer`: the parent of the consumer's steps, and a sender of signals."""

    class Blueprint(_Steps):
        name = "Consumer"
        default_steps = CeleryConsumer.Blueprint.default_steps

    hub = event_dispatcher = None
    connection_errors = channel_errors = ()
    on_reload: Callable[[], object] = staticmethod(_nothing)
    close = reset_rate_limits = cancel_active_requests = cancel_all_unacked_requests = _nothing

    def __init__(self, worker: Any) -> None:
        self.app = worker.app
        self.hostname = worker.hostname
        self.pid = os.getpid()
        self.controller = worker
        self.pool = worker.pool
        self.timer = worker.timer
        self.connection = self.conninfo = self.app.connection_for_read()
        self.task_consumer = SimpleNamespace(queues=[], cancel=_nothing)
        self.steps: list[Any] = []
        self.blueprint = self.Blueprint(steps=self.app.steps["consumer"])
        self.blueprint.apply(self, **worker.options)

    def select(self, names: Sequence[str]) -> None:
        """Note the queues that the worker serves."""
        declared = self.app.amqp.queues
        self.task_consumer.queues = [dict.get(declared, name) or Queue(name) for name in names]

    def start(self) -> None:
        """Start the steps, and send `worker_ready`."""
        self.blueprint.start(self)
        self.controller.ready_callback(self)

    def stop(self) -> None:
        """Stop the steps."""
        self.blueprint.stop(self)

    def shutdown(self) -> None:
        """Call `shutdown` on each step."""
        self.blueprint.send_all(self, "shutdown")

    def update_strategies(self) -> None:
        """Pick up the tasks that were registered since the start, for `worker.reload()`."""
        self.on_reload()


class ConsumerStep(bootsteps.StartStopStep):
    """Creates `worker.consumer`. `CeleryClient.start` starts it when the worker takes jobs."""

    def start(self, worker: Any) -> None:
        """Do nothing."""

    def create(self, worker: Any) -> Consumer:
        worker.consumer = consumer = Consumer(worker)
        return consumer


class WorkerSteps(_Steps):
    """The blueprint of the worker."""

    name = "Worker"
    default_steps = WorkController.Blueprint.default_steps
    replaced: ClassVar[dict[Any, Any]] = {
        components.Timer: components.Timer,
        components.Beat: components.Beat,
        components.Pool: Pool,
        components.Consumer: ConsumerStep,
    }


class HostedWorker(WorkController):
    """The worker object for `awa worker run` and `client_for`, which set up the log themselves."""

    Blueprint = WorkerSteps

    def __init__(self, app: Any) -> None:
        pool = app.conf.worker_pool if pool_name(app.conf.worker_pool) else "prefork"
        super().__init__(app, pool_cls=pool, use_eventloop=False, loglevel=logging.INFO)

    def on_before_init(self, **options: Any) -> None:
        trace.setup_worker_optimizations(self.app, self.hostname)
        conf = self.app.conf
        signals.celeryd_init.send(sender=self.hostname, instance=self, conf=conf, options=options)

    def on_start(self) -> None:
        self._set_up_logging()
        super().on_start()
        signals.celeryd_after_setup.send(sender=self.hostname, instance=self, conf=self.app.conf)

    def on_consumer_ready(self, consumer: Consumer) -> None:
        signals.worker_ready.send(sender=consumer)

    def will_stop(self) -> None:
        """Send `worker_shutting_down`."""
        signals.worker_shutting_down.send(
            sender=self.hostname, sig="SIGTERM", how="Warm", exitcode=0
        )

    def _set_up_logging(self) -> None:
        settings = {"loglevel": logging.INFO, "logfile": None, "colorize": False}
        settings |= {"format": self.app.conf.worker_log_format}
        if not signals.setup_logging.send(sender=None, **settings):
            signals.after_setup_logger.send(sender=None, logger=logging.getLogger(), **settings)
            task_logger = logging.getLogger("celery.task")
            signals.after_setup_task_logger.send(sender=None, logger=task_logger, **settings)
        # Awa logs failures. Celery's lines for each task would repeat them, and show results.
        if trace.logger.level == logging.NOTSET:
            trace.logger.setLevel(logging.WARNING)
            trace.logger.addFilter(lambda record: not hasattr(record, "data"))
