"""A Celery application in a worker: its tasks, schedules, settings and processes."""

import atexit
import multiprocessing
import os
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import Any, NamedTuple

import billiard
import orjson
from celery import Celery, signals
from celery.beat import SchedulingError
from celery.utils.time import rate
from celery.worker import state

from awa.contrib.celery import effects
from awa.contrib.celery.database import close_old_connections, is_ours
from awa.contrib.celery.effects import JOIN_CHORD, RetryChange
from awa.contrib.celery.internals import last_part
from awa.contrib.celery.internals.beat import Beat, name_of
from awa.contrib.celery.internals.control import TASK_ATTRIBUTES
from awa.contrib.celery.internals.differences import differences, obstacles
from awa.contrib.celery.internals.names import named_arguments
from awa.contrib.celery.internals.reports import Call, Report, delay_of, error_of
from awa.contrib.celery.internals.state import forbid_waiting_for_tasks
from awa.contrib.celery.internals.steps import announce_process, process_sender
from awa.contrib.celery.internals.tracing import Tracer, decoded_header
from awa.contrib.celery.messages import BODY, KEY, TICK
from awa.contrib.celery.threads import in_scopes
from awa.core.engine.working.finish import AttemptError
from awa.core.errors import invalid_field
from awa.core.query.redaction.job_secrets import argument_readers


class Limits(NamedTuple):
    """The settings of a task that the worker enforces."""

    acks_late: bool
    time_limit_s: float | None
    per_second: float


def checked_application(app: Any) -> Any:
    """Return a Celery application. Raises ValidationError for anything else."""
    if not isinstance(app, Celery):
        raise invalid_field("app", f"expected a Celery application, got {type(app).__name__}")
    return app


class Application(Tracer):
    """A Celery application in a worker, or in one of its processes.

    `worker` is the object of `celery worker`. Without one, Awa hosts the application, and this
    imports its tasks.
    """

    def __init__(self, app: Any, worker: Any = None) -> None:
        self.name = name_of(checked_application(app))
        if not is_ours(app.conf.broker_read_url):
            raise invalid_field(
                "broker_url",
                f"the Celery application {self.name!r} doesn't use Awa as its broker",
                hint='set broker="awa://"; the variable CELERY_BROKER_URL overrides that setting',
            )
        self.is_hosted = worker is None
        if worker is None:
            app.set_current()
            app.set_default()
            app.loader.init_worker()
            app.finalize(auto=True)
        super().__init__(app, worker)
        self.beat = Beat(app)
        argument_readers[KEY] = partial(named_arguments, app, self._loads)

    @property
    def announces(self) -> bool:
        """True if `task_received` has receivers."""
        return bool(signals.task_received.receivers)

    def is_revoked_here(self, task_id: str) -> bool:
        """Return whether the application has added a task to this worker's own revocations."""
        return bool(state.revoked) and task_id in state.revoked

    def set_up_process(self, index: int) -> None:
        """Prepare a process that runs tasks, as Celery's pool does after its fork."""
        self.is_in_process = True
        process = billiard.current_process()
        process.name = f"ForkPoolWorker-{index + 1}"
        process.index = index
        forbid_waiting_for_tasks()
        self.app.set_current()
        self.app.loader.init_worker_process()
        if not self.is_hosted:
            multiprocessing.current_process().name = process.name  # for the log
            if "%i" in str(self.worker.logfile).lower():  # a file for each process
                self.app.log.already_setup = False
                self.app.log.setup(
                    self.worker.loglevel, self.worker.logfile, hostname=self.hostname
                )
        announce_process(self.hostname)
        sender = process_sender(self.hostname)
        atexit.register(signals.worker_process_shutdown.send, sender, pid=os.getpid(), exitcode=0)

    def limits(self, name: str) -> Limits:
        """Return the settings of a task."""
        task = self.app.tasks[name]
        worker = self.worker
        per_second = 0.0 if worker.disable_rate_limits else rate(task.rate_limit)
        return Limits(bool(task.acks_late), task.time_limit or worker.time_limit, per_second)

    def queue_of(self, name: str) -> str:
        """Return the queue of a task's calls."""
        task = self.app.tasks[name]
        try:
            options = {"queue": task.queue} if getattr(task, "queue", None) else {}
            return str(self.app.amqp.router.route(options, name, (), {}, task)["queue"].name)
        except Exception:  # a router may need the arguments of a call
            return str(self.app.conf.task_default_queue)

    def queues(self) -> set[str]:
        """Return the queues that the application declares."""
        queues = self.app.amqp.queues
        declared = (*queues.values(), *queues.consume_from.values())
        return {queue.name for queue in declared if not queue.alias}

    def notes(self) -> list[str]:
        """Return a sentence for each part of the application that differs on Awa."""
        differing = differences(self.app, is_hosted=self.is_hosted, pool=self.worker.pool.kind)
        return [*obstacles(self.app), *differing, *self.beat.notes]

    def about(self, concurrency: int) -> dict[str, Any]:
        """Return the facts about this worker that `inspect` needs."""
        pool = self.worker.pool_cls
        queues = self.worker.consumer.task_consumer.queues
        return {
            "queues": [queue.as_dict(recurse=True) for queue in queues],
            "tasks": {name: _attributes(task) for name, task in self.app.tasks.items()},
            "pool": f"{pool.__module__}:{pool.__name__}",
            "concurrency": concurrency,
        }

    def run(self, call: Call) -> Report:
        """Run a task, or join a chord with the headers of its last part."""
        if call.kind != JOIN_CHORD:
            return super().run(call)
        # This thread may still have the tenant or the open transaction of its previous task.
        with ThreadPoolExecutor(1, "awa-celery-join") as thread:
            join = partial(in_scopes, partial(self._join_with_headers, call))
            return thread.submit(copy_context().run, join).result()

    def _join_with_headers(self, call: Call) -> Report:
        *_, inherited = orjson.loads(call.args_json)[BODY]
        with last_part.restored(self.app, decoded_header(inherited), self._delivery(call)):
            return self.join_chord(call)

    def join_chord(self, call: Call) -> Report:
        """Publish the body of a complete chord, or report its failure."""
        args = orjson.loads(call.args_json)
        *_, inherited = args[BODY]
        with effects.running(self.running(call.job_id, call.queue)) as attempt:
            attempt.headers = inherited.get("headers")  # for an outer chord that fails too
            if self.app.backend.join_chord(args["group_id"], args["failed_id"], args[BODY]):
                attempt.effects.joined = args["group_id"]
        return Report("completed", attempt.effects)

    def publish_tick(self, call: Call) -> Report:
        """Publish the task of a schedule as beat does. The job continues as that task."""
        with effects.running(self.running(call.job_id, call.queue)) as attempt:
            close_old_connections()
            try:
                self.beat.publish(call.meta[TICK])
            except SchedulingError as problem:
                return Report("failed", attempt.effects, error_of(problem.__context__ or problem))
            finally:
                close_old_connections()
        recorded = attempt.effects
        if not (recorded.jobs or attempt.publishes_elsewhere):
            error = AttemptError(
                error="the task's apply_async has published nothing", kind="Skipped"
            )
            return Report("cancelled", recorded, error)
        job = next((new for new in recorded.jobs if new.options["kind"] == call.kind), None)
        if job is None:
            return Report("completed", recorded)
        recorded.jobs.remove(job)
        options = job.options
        meta = job.options["metadata"][KEY]
        recorded.retry = RetryChange(job.args_json.decode(), options["queue"], options["priority"])
        recorded.task_id = meta["id"]
        return Report("snoozed", recorded, delay_s=delay_of(job), meta=meta)


def _attributes(task: Any) -> dict[str, str]:
    values = {name: getattr(task, name, None) for name in TASK_ATTRIBUTES}
    return {name: str(value) for name, value in values.items() if value is not None}
