"""The backend for TASKS. Tasks become jobs, in Django's open transaction.

    TASKS = {
        "default": {
            "BACKEND": "awa.contrib.django.backend.AwaBackend",
            "QUEUES": ["default", "email"],
        }
    }

OPTIONS can contain `database` (an alias of DATABASES, by default "default"), and the `max_attempts`
(by default 25), `backoff` and `task_timeout` of tasks that don't set their own.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from datetime import datetime, timedelta
from typing import Any, Final, cast

from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils import timezone

from awa.bridge import at_once, insert_job_sync
from awa.bridge.recognise import bridged
from awa.contrib.django.library import (
    BaseTaskBackend,
    Task,
    TaskResultDoesNotExist,
    normalize_json,
    signals,
)
from awa.contrib.django.registry import clients, named_queues
from awa.contrib.django.results import (
    find_task,
    is_call,
    result_of,
    stored_arguments,
    task_as_enqueued,
)
from awa.core.checks import JOB_ID_MAX, MAX_ATTEMPTS_DEFAULT, check_max_attempts
from awa.core.engine.change import get_job
from awa.core.engine.inserting.published_cache import ONLY_OWN_OPTIONS
from awa.core.errors import AwaError, NotFound, invalid_field
from awa.core.job import Job
from awa.core.options import check_task_timeout
from awa.core.outcome import Backoff, DelayOf, check_backoff
from awa.core.tasks.prepare import Draft
from awa.core.units.numbers import whole_number

OPTIONS: Final = frozenset({"backoff", "database", "max_attempts", "task_timeout"})

# The paths of the tasks that this process has defined, because Django has no list of them.
task_paths: Final[set[str]] = set()


@dataclass(frozen=True, kw_only=True)
class AwaTask(Task):
    """A task of Django with Awa's options."""

    max_attempts: int | None = None
    backoff: Backoff | None = field(default=None, hash=False)
    timeout: float | timedelta | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        check_backoff(self.backoff)
        if self.max_attempts is not None:
            check_max_attempts(self.max_attempts)
        check_task_timeout(self.timeout, field="timeout")


def retries[T](
    *,
    max_attempts: int | None = None,
    backoff: Backoff | None = None,
    timeout: float | timedelta | None = None,
) -> Callable[[T], T]:
    """Set a Django task's attempts, their time limit and their delay. Put it above `@task`.

    It works with every backend and version, whereas `@task(max_attempts=…)` needs Awa's backend and
    a version that passes options on.

    Args:
        max_attempts: How often the task may run, including its first attempt.
        backoff: The delay before a retry, in seconds or as a timedelta. It can also be a list of
            delays, or a function that receives the attempt's number and its exception.
        timeout: How long each attempt may run, in seconds or as a timedelta. `math.inf` exempts
            the task from `task_timeout`.

    Returns:
        A decorator that returns a copy of the task with these options.

    Raises:
        ValidationError: If an option is invalid, or the decorated object isn't a Django task.
    """

    def with_options(task: T) -> T:
        if not isinstance(task, Task):
            raise invalid_field("task", f"got {task!r}", hint="put @retries(…) above @task")
        options: dict[str, Any] = {
            "max_attempts": max_attempts,
            "backoff": backoff,
            "timeout": timeout,
        }
        overrides = {name: value for name, value in options.items() if value is not None}
        values: dict[str, Any] = {
            attribute.name: getattr(task, attribute.name, None) for attribute in fields(AwaTask)
        }
        return cast("T", AwaTask(**values | overrides))

    return with_options


class AwaBackend(BaseTaskBackend):
    """Stores tasks as jobs. `manage.py awa_worker` runs them."""

    task_class = AwaTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        """Raises ImproperlyConfigured for invalid options."""
        super().__init__(alias, params)
        if unknown := sorted(self.options.keys() - OPTIONS):
            raise ImproperlyConfigured(
                f"TASKS[{alias!r}]: OPTIONS has {', '.join(unknown)}; expected one of "
                f"{', '.join(sorted(OPTIONS))}"
            )
        self.database: str = self.options.get("database", DEFAULT_DB_ALIAS)
        try:
            self.max_attempts = check_max_attempts(
                self.options.get("max_attempts", MAX_ATTEMPTS_DEFAULT)
            )
            self.backoff = check_backoff(self.options.get("backoff"))
            self.task_timeout = check_task_timeout(self.options.get("task_timeout"))
        except AwaError as problem:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]: {problem}") from problem

    def validate_task(self, task: Any) -> None:
        """Check a task when it is defined, and note its path and queue for the worker."""
        super().validate_task(task)
        task_paths.add(task.module_path)
        if not self.queues:  # otherwise it is one of them
            named_queues[self.database].add(task.queue_name)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Insert the job of a task, in the open transaction if there is one."""
        call = self.draft(task, args, kwargs)
        if (eager := self._eager()) is not None:
            job = eager.run_sync("insert", call)
        else:
            job = insert_job_sync(connections[self.database], call, tasks=ONLY_OWN_OPTIONS)
        result = result_of(job, task, self.alias)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def draft(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Draft[Any]:
        """Return the job of a task without inserting it."""
        self.validate_task(task)
        call = normalize_json(stored_arguments(task, args, kwargs)) | {"backend": self.alias}
        # The job's own priority is coarser, and retries change its run_at.
        run_at = _aware(task.run_after)
        call |= {"priority": task.priority, "run_after": run_at and run_at.isoformat()}
        return Draft(call, kind=task.module_path, run_at=run_at, **self.job_options(task))

    def job_options(self, task: Any) -> dict[str, Any]:
        """Return the options that a task gives its jobs."""
        return {
            "queue": task.queue_name,
            "priority": awa_priority(task.priority),
            "max_attempts": getattr(task, "max_attempts", None) or self.max_attempts,
        }

    def get_result(self, result_id: str) -> Any:
        """Return the result of a task. Raises TaskResultDoesNotExist if the job is unknown or has
        been deleted.
        """
        job = self._job(result_id)
        if job is None or not is_call(job, self.alias):
            raise TaskResultDoesNotExist(result_id)
        return result_of(job, task_as_enqueued(job, find_task(job.kind)), self.alias)

    def check(self, **kwargs: Any) -> Iterable[Any]:
        """Return the messages of `manage.py check`."""
        vendor = connections[self.database].vendor
        if vendor == "postgresql":
            return []
        return [
            checks.Error(
                f"TASKS[{self.alias!r}] keeps its jobs in the database {self.database!r}, which "
                f"is {vendor}.",
                hint="use a PostgreSQL database: OPTIONS = {'database': …}",
                id="awa.E001",
            )
        ]

    def _eager(self) -> Any:
        return next(
            (client._eager for client in clients[self.database] if client._eager is not None), None
        )

    def _job(self, result_id: str) -> Job[Any] | None:
        job_id = whole_number(result_id) if result_id.isdecimal() else None
        if job_id is None or not 0 < job_id <= JOB_ID_MAX:
            return None
        conn = bridged(connections[self.database], blocking=True)
        eager = self._eager()
        try:
            read = get_job(conn, job_id) if eager is None else eager.get_job(job_id)
            return cast("Job[Any]", at_once(read))
        except NotFound:
            return None


def draft(task: Any, /, *args: object, **kwargs: object) -> Draft[Any]:
    """Return a call of a Django task without enqueueing it, for schedules, follow-ups and tests.

    Args:
        task: A function that is decorated with Django's `@task`.
        *args: The positional arguments for the task.
        **kwargs: The keyword arguments for the task.

    Returns:
        An `awa.Draft` with the arguments and the task's options.
    """
    backend = task.get_backend()
    if not isinstance(backend, AwaBackend):  # test settings often replace it
        backend = AwaBackend(backend.alias, {"QUEUES": backend.queues})
    job: Draft[Any] = backend.draft(task, args, kwargs)
    return job


def backoff_of(task: Any) -> DelayOf:
    """Return the backoff of a task or its backend, so that another backend's never applies."""
    backoff = check_backoff(getattr(task, "backoff", None))
    return backoff or getattr(task.get_backend(), "backoff", None) or (lambda attempt, error: None)


def awa_priority(priority: int) -> int:
    """Convert Django's priority (-100 to 100, higher first) to 1 (first) to 4. The default 0
    becomes 2.
    """
    if priority >= 50:
        return 1
    if priority >= 0:
        return 2
    return 3 if priority >= -50 else 4


def _aware(moment: datetime | None) -> datetime | None:
    """Without USE_TZ, times are in the current time zone."""
    if moment is None or timezone.is_aware(moment):
        return moment
    aware: datetime = timezone.make_aware(moment)
    return aware
