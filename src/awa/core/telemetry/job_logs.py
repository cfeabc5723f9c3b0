"""Put the id of the running job on the log lines of its handler, and keep its secrets out."""

import json
import logging
from collections.abc import Iterable
from contextvars import ContextVar
from functools import cache, reduce, wraps
from typing import Any, Final, Protocol
from weakref import ref

from awa.core.interpreter.process import layout_of
from awa.core.job import CURRENT_JOB
from awa.core.logs import NAME
from awa.core.support.waiting import running_loop
from awa.core.telemetry.log_records import hide_in_record

_MESSAGE_FIELDS: Final = ("%(message)s", "{message}", "${message}", "$message")


class Secrets(Protocol):
    """The hidden values of a job."""

    @property
    def has_any(self) -> bool:
        """Whether there is anything to hide."""

    def hide(self, text: str) -> str:
        """Return a text without them."""


class RunsJobs(Protocol):
    """A part of this process that runs handlers."""

    def running_secrets(self) -> Iterable[Secrets]:
        """Return the hidden values of its running jobs. Any thread may call this."""


_runners: Final[set[ref[RunsJobs]]] = set()
# Turning a value into text may log something itself.
_is_hiding: Final = ContextVar("awa_is_hiding", default=False)


def watch_logs(runner: RunsJobs) -> None:
    """As `add_job_ids`. The secrets of these jobs are also hidden in threads without a job."""
    _runners.add(ref(runner, _runners.discard))
    add_job_ids()


@cache
def add_job_ids() -> None:
    """Add the attribute `job_id` to the records that handlers log, and hide their jobs' secrets.

    A record factory can't do this, because Python would then refuse `extra={"job_id": …}`.
    """
    make_record = logging.Logger.makeRecord

    @wraps(make_record)
    def of_job(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = make_record(*args, **kwargs)
        job = CURRENT_JOB.get(None)
        if not _is_hiding.get():
            token = _is_hiding.set(True)
            try:
                _hide_secrets(record, job)
            finally:
                _is_hiding.reset(token)
        if job is not None:
            vars(record).setdefault("job_id", job.id)
        return record

    logging.Logger.makeRecord = of_job  # type: ignore[method-assign]


def _hide_secrets(record: logging.LogRecord, job: object) -> None:
    if job is not None:
        candidates = [job._secrets()] if hasattr(job, "_secrets") else []
    elif running_loop() is None:
        # A thread that a handler starts doesn't inherit its context, so any job may be its owner.
        runners = filter(None, (runner() for runner in _runners.copy()))
        candidates = [secrets for runner in runners for secrets in runner.running_secrets()]
    else:
        return
    if jobs := [secrets for secrets in candidates if secrets.has_any]:
        hide_in_record(record, lambda text: reduce(lambda rest, job: job.hide(rest), jobs, text))


class JobFormatter(logging.Formatter):
    """Appends `[job 41007]` to the messages of a handler."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802
        """Return the line without its traceback."""
        line = super().formatMessage(record)
        job_id = getattr(record, "job_id", None)
        # Awa's own messages name their job.
        is_own = record.name.partition(".")[0] == NAME
        return line if job_id is None or is_own else f"{line} [job {job_id}]"


class _ApplicationFormatter(JobFormatter):
    """Leaves a message in JSON as it is, because a program reads it."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802
        is_json = record.message.lstrip().startswith(("{", "[")) and _is_json(record.message)
        return (logging.Formatter if is_json else JobFormatter).formatMessage(self, record)


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def show_job_ids(handler: logging.Handler) -> None:
    """Append the ids if a handler's format lacks them, and has the message after other fields."""
    plain = handler.formatter
    if type(plain) is not logging.Formatter or (layout := layout_of(plain)) is None:
        return
    is_bare = layout in _MESSAGE_FIELDS  # another library has written the whole line
    if layout.endswith(_MESSAGE_FIELDS) and not is_bare and "job_id" not in layout:
        formatter = _ApplicationFormatter()
        vars(formatter).update(vars(plain))
        handler.setFormatter(formatter)
