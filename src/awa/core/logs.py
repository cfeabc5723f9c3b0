"""Awa's own loggers."""

import logging
import stat
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from awa.core import lazy
from awa.core.errors import abridged, marked, respelled, respellers, text_of

NAME: Final = "awa"
# About as much as a job stores of an error and its traceback.
TEXT_MAX_CHARS: Final = 10_000
_FIELDS: Final = "_awa_fields"
# Not a context variable, because all threads of the process write to the log.
_database_adders: Final[list[Callable[[str], str]]] = []
# The `masked_keys` of all settings that were given to a client, for the same reason.
masked_keys: Final[set[str | None]] = set()


class _ThisThread(threading.local):
    writer: Callable[[Callable[[], object]], None] | None = None  # see `log_writer`


this_thread: Final = _ThisThread()
_records = lazy.module("awa.core.telemetry.log_records")


class Log(logging.LoggerAdapter[logging.Logger]):
    """A logger that never raises an error, whatever the application's handlers do.

    Most messages report trouble, and the code that follows them recovers from it. They often
    quote users' texts, so long ones are shortened, and continued lines are marked.
    """

    def __init__(self, name: str) -> None:
        super().__init__(logging.getLogger(name))
        self.logger.addFilter(_prepare)

    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        """Log a message. If that fails, write it to stderr."""
        if respellers or _database_adders:
            msg = _respelled_format(msg) if args and type(msg) is str else _respelled(msg)
            args = tuple(map(_respelled, args))
        if "extra" in options:
            options["extra"] = {_FIELDS: options["extra"]}
        if level >= logging.WARNING:
            self.logger.disabled = False  # see enable_loggers; a handler may configure logging too
        try:
            self.logger.log(level, msg, *args, stacklevel=2, **options)
        except (Exception, SystemExit) as problem:
            _write_to_stderr(logging.LogRecord(self.name, level, "", 0, msg, args, None), problem)


def _write_to_stderr(record: logging.LogRecord, problem: BaseException) -> None:
    if logging.lastResort is not None:
        cause = f"{type(problem).__name__}: {text_of(problem)}"
        cause = cause.replace("%", "%%") if record.args else cause
        record.msg = f"{record.msg} (the application's logging failed with {cause})"
        with suppress(ValueError):  # the application has closed stderr
            logging.lastResort.handle(record)


@contextmanager
def adding_database(add: Callable[[str], str]) -> Iterator[None]:
    """Let this function add the database to the commands that the log suggests, in the block."""
    _database_adders.append(add)
    try:
        yield
    finally:
        _database_adders.remove(add)


def as_typed(text: str) -> str:
    """Return a text for the log, with the database and the prefix in its commands."""
    return respelled(_database_adders[-1](text) if _database_adders else text)


def _respelled_format(template: str) -> str:
    """Respell a format string. A percent sign in an inserted path or URL isn't a placeholder."""
    return as_typed(template.replace("%", "\0")).replace("%", "%%").replace("\0", "%")


def _respelled(part: object) -> object:
    """Respell a text. Named values, such as a job's error, are data and stay as they are."""
    return as_typed(part) if type(part) is str else part


def _prepare(record: logging.LogRecord) -> bool:
    """Complete a record. Returns False if another thread passes it to the handlers."""
    if this_thread.writer is not None:
        this_thread.writer(partial(_handle, record))
        return False
    # Python refuses names in `extra` that the application's record factory has set.
    vars(record).update(vars(record).pop(_FIELDS, ()))
    _records.rewrite_record(record, confined)
    return True


def _handle(record: logging.LogRecord) -> None:
    try:
        logging.getLogger(record.name).handle(record)
    except (Exception, SystemExit) as problem:
        _write_to_stderr(record, problem)


def confined(text: str) -> str:
    """Return a text for the log: not too long, and with its continued lines marked."""
    return abridged(marked(text), TEXT_MAX_CHARS)


def enable_loggers() -> None:
    """Enable Awa's loggers again.

    `logging.config.dictConfig` disables all loggers that exist already, unless the application asks
    for the opposite. Failures of jobs would then disappear without a trace. An application that
    doesn't want them sets the level of the logger `awa`.
    """
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if isinstance(logger, logging.Logger) and (name == NAME or name.startswith(f"{NAME}.")):
            logger.disabled = False


def warn_if_exposed(path: Path, content: str) -> None:
    """Log a warning if other users can read or change a file with secrets."""
    mode = path.stat().st_mode if path.exists() else 0  # - is standard input
    if stat.S_ISREG(mode) and mode & 0o066:
        access = "readable" if mode & 0o044 else "writable"
        Log(NAME).warning(
            "%s contains %s and is %s by others; run: chmod 600 %s", path, content, access, path
        )
