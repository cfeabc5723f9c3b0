"""Read a Celery application for a worker: its tasks, schedules, settings and signals."""

from __future__ import annotations

import atexit
import logging
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, NamedTuple

from celery import Celery, _state, schedules, signals
from celery.app import defaults, trace
from celery.utils.time import rate

from awa.contrib.celery import effects
from awa.contrib.celery.database import is_ours
from awa.contrib.celery.effects import Effects, Running
from awa.contrib.celery.internals.tracing import Tracer
from awa.core.errors import invalid_field, nearest
from awa.core.prepare import NewJob

_DEFAULT_SCHEDULER: Final = "celery.beat:PersistentScheduler"
_POOL: Final = "each task runs in a process, and --queue NAME=N sets how many run at once"
_EVENTS: Final = "there are no events for Flower; use the console (`awa serve`) and its metrics"
_LOG: Final = "set AWA_LOG_LEVEL and --log-format, or use the signal setup_logging"
_NO_BROKER: Final = "there is no broker; set connection options in the database URL"
# Settings without effect, by their name or its beginning, and what replaces them. The first match
# counts, and None means that the setting works.
_WITHOUT_EFFECT: Final[dict[str, str | None]] = {
    "broker_url": None,
    "broker_transport_options": None,
    "broker_": _NO_BROKER,
    "task_publish_retry": "a publish that fails raises OperationalError, and isn't repeated",
    "task_compression": "PostgreSQL compresses large arguments",
    "task_default_delivery_mode": "every job is durable",
    "task_send_sent_event": _EVENTS,
    "event_": _EVENTS,
    "worker_send_task_events": _EVENTS,
    "control_": "use the console, `awa queue` and `awa rule` instead of remote control",
    "worker_concurrency": None,
    "worker_disable_rate_limits": None,
    "worker_deduplicate_successful_tasks": None,
    "worker_max_tasks_per_child": None,
    "worker_max_memory_per_child": None,
    "worker_pool": _POOL,
    "worker_autoscaler": _POOL,
    "worker_prefetch": "a worker claims jobs in advance only while they are short",
    "worker_hijack_root_logger": _LOG,
    "worker_log_": _LOG,
    "worker_task_log_": _LOG,
    "worker_redirect_stdouts": _LOG,
    "worker_soft_shutdown_timeout": "set AWA_SHUTDOWN_TIMEOUT_S",
    "worker_state_db": "revocations are stored in the database",
    "worker_": "it configures Celery's own worker",
    "result_chord_retry_interval": "chords don't poll",
    "result_chord_expires": "an incomplete chord is kept for 30 days",
}


class Limits(NamedTuple):
    """The settings of a task that the worker enforces."""

    queue: str
    acks_late: bool
    time_limit_s: float | None
    per_second: float


class Periodic(NamedTuple):
    """An entry of `beat_schedule`."""

    name: str
    times: str | timedelta
    job: NewJob
    expires_s: float | None


@dataclass(eq=False)
class _Worker:
    """Stands in for Celery's worker as the sender of signals."""

    app: Any
    hostname: str
    concurrency: int
    pool_cls: str = "prefork"


def is_application(found: object) -> bool:
    """Return whether this is a Celery application."""
    return isinstance(found, Celery)


class Application(Tracer):
    """A Celery application in a worker, or in one of its processes."""

    def __init__(self, app: Any) -> None:
        if not is_application(app):
            raise invalid_field("app", f"expected a Celery application, got {type(app).__name__}")
        super().__init__(app)
        self.notes: list[str] = []
        self._worker = _Worker(app, self.hostname, self.concurrency)

    @property
    def name(self) -> str:
        """The name of the application."""
        return str(self.app.main or "celery")

    @property
    def broker_url(self) -> str:
        """The URL of the broker. Raises ValidationError if it isn't Awa."""
        if not is_ours(url := self.app.conf.broker_url):
            raise invalid_field(
                "broker_url",
                f"the Celery application {self.name!r} doesn't use Awa as its broker",
                hint='set broker="awa://"; the variable CELERY_BROKER_URL overrides that setting',
            )
        return str(url)

    @property
    def concurrency(self) -> int:
        """The number of tasks that run at once if the command doesn't name one."""
        return int(self.app.conf.worker_concurrency or os.cpu_count() or 1)

    @property
    def process_limits(self) -> tuple[int | None, int | None]:
        """The number of tasks, and the memory in KiB, after which a process is replaced."""
        return self.app.conf.worker_max_tasks_per_child, self.app.conf.worker_max_memory_per_child

    @property
    def announces(self) -> bool:
        """True if `task_received` has receivers."""
        return bool(signals.task_received.receivers)

    def load(self) -> None:
        """Import the tasks, and send the signals with which Celery's worker starts."""
        app = self.app
        app.set_current()
        app.set_default()
        signals.celeryd_init.send(
            sender=self.hostname, instance=self._worker, conf=app.conf, options={}
        )
        app.loader.init_worker()
        app.finalize(auto=True)
        signals.worker_init.send(sender=self._worker)

    def load_in_process(self) -> None:
        """Prepare a process that runs tasks. It isn't forked, so it repeats the worker's start."""
        self.load()
        self._set_up_logging()
        trace.setup_worker_optimizations(self.app, self.hostname)
        _state._set_task_join_will_block(True)
        self.app.loader.init_worker_process()
        signals.worker_process_init.send(sender=self.hostname)
        atexit.register(
            signals.worker_process_shutdown.send, sender=self.hostname, pid=os.getpid(), exitcode=0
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

    def will_start(self) -> None:
        """Set up the log, and send the last signal before the worker takes jobs."""
        self._set_up_logging()
        signals.celeryd_after_setup.send(
            sender=self.hostname, instance=self._worker, conf=self.app.conf
        )

    def has_started(self) -> None:
        """Send `worker_ready`."""
        signals.worker_ready.send(sender=self._worker)

    def will_stop(self) -> None:
        """Send `worker_shutting_down`."""
        signals.worker_shutting_down.send(
            sender=self.hostname, sig="SIGTERM", how="Warm", exitcode=0
        )

    def has_stopped(self) -> None:
        """Send `worker_shutdown`."""
        signals.worker_shutdown.send(sender=self._worker)

    def limits(self, name: str) -> Limits:
        """Return the settings of a task."""
        task, conf = self.app.tasks[name], self.app.conf
        per_second = 0.0 if conf.worker_disable_rate_limits else rate(task.rate_limit)
        try:
            options = {"queue": task.queue} if getattr(task, "queue", None) else {}
            queue = self.app.amqp.router.route(options, name, (), {}, task)["queue"].name
        except Exception:  # a router may need the arguments of a call
            queue = conf.task_default_queue
        return Limits(queue, bool(task.acks_late), task.time_limit, per_second)

    def queues(self) -> set[str]:
        """Return the queues that the application declares."""
        return {queue.name for queue in self.app.amqp.queues.values() if not queue.alias}

    def join_chord(self, job_id: int, queue: str, *chord: Any) -> Effects:
        """Publish the body of a complete chord, or report its failure."""
        with effects.running(Running(Effects(queue), job_id)) as attempt:
            if self.app.backend.join_chord(*chord):
                attempt.effects.joined = chord[0]
        return attempt.effects

    def periodic(self) -> Iterator[Periodic]:
        """Yield the entries of `beat_schedule` that Awa's scheduler runs, and note the others."""
        conf = self.app.conf
        if not conf.broker_transport_options.get("schedules", True):
            return
        if conf.beat_scheduler != _DEFAULT_SCHEDULER:
            self.notes.append("beat_scheduler is set, so beat_schedule needs `celery beat`")
            return
        entries = dict(conf.beat_schedule)
        if conf.result_backend and conf.result_expires and not self.app.backend.supports_autoexpire:
            cleanup = {"task": "celery.backend_cleanup", "schedule": schedules.crontab(0, 4)}
            entries.setdefault("celery.backend_cleanup", cleanup)  # as beat does
        for name, entry in entries.items():
            if (times := _times(entry["schedule"])) is None:
                self.notes.append(
                    f"the entry {name!r} of beat_schedule doesn't run: Awa's scheduler takes "
                    "crontab and whole seconds; use `celery beat`"
                )
                continue
            if entry["task"] not in self.app.tasks:  # the worker of another application may have it
                close = nearest(entry["task"], self.app.tasks)
                self.notes.append(
                    f"the entry {name!r} of beat_schedule names the unknown task {entry['task']!r}"
                    + (f"; the closest is {close!r}" if close else "")
                )
            options = dict(entry.get("options") or {})
            expires = options.get("expires")
            expires_s = options.pop("expires") if isinstance(expires, int | float) else None
            with effects.running(Running(Effects())) as attempt:
                call = entry["task"], entry.get("args"), entry.get("kwargs")
                self.app.send_task(*call, **options)
            yield Periodic(name, times, attempt.effects.jobs[0], expires_s)

    @property
    def timezone(self) -> str:
        """The time zone of `crontab`."""
        return str(getattr(self.app.timezone, "key", None) or self.app.conf.timezone or "UTC")

    def settings_without_effect(self) -> Iterator[str]:
        """Yield a sentence for each setting that the application has changed in vain."""
        conf = self.app.conf
        for name, default in defaults.DEFAULTS.items():
            match = next((start for start in _WITHOUT_EFFECT if name.startswith(start)), None)
            if match and (instead := _WITHOUT_EFFECT[match]) and conf.get(name) != default:
                yield f"{name} has no effect: {instead}"
        for name in conf.broker_transport_options.keys() - {"schedules"}:
            yield f"broker_transport_options[{name!r}] has no effect: {_NO_BROKER}"
        if any(self.app.steps.values()):
            yield "bootsteps have no effect: use the signals worker_ready and worker_shutdown"


def _times(schedule: Any) -> str | timedelta | None:
    """Return the expression or interval of a schedule, or None if Awa has no equivalent."""
    schedule = schedules.maybe_schedule(schedule)
    if isinstance(schedule, schedules.crontab):
        minute, hour, day, month, weekday = (
            "*" if len(values) == size else ",".join(map(str, sorted(values)))
            for values, size in (
                (schedule.minute, 60),
                (schedule.hour, 24),
                (schedule.day_of_month, 31),
                (schedule.month_of_year, 12),
                (schedule.day_of_week, 7),
            )
        )
        both = "" if "*" in (day, weekday) else "+"  # cron would be content with either
        return " ".join(map(_as_ranges, (minute, hour, day, month, both + weekday)))
    if type(schedule) is schedules.schedule and schedule.seconds >= 1 and not schedule.seconds % 1:
        return timedelta(seconds=schedule.seconds)
    return None


def _as_ranges(field: str) -> str:
    """Shorten a list of numbers: 1,2,3,5 becomes 1-3,5."""
    ranges: list[list[str]] = []
    for value in field.split(","):
        if ranges and int(ranges[-1][-1]) + 1 == int(value):
            ranges[-1][1:] = [value]
        else:
            ranges.append([value])
    return ",".join("-".join(one) for one in ranges)
