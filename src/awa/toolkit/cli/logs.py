"""Configure the log of long-running commands.

The application's own configuration wins. Without one, log lines go to stderr, so that stdout
contains only the output.
"""

import copy
import json
import logging
import os
import sys
import threading
import warnings
from collections.abc import Iterator
from datetime import UTC, datetime
from enum import StrEnum
from functools import partial
from multiprocessing import current_process
from typing import Annotated, Any, Final

import orjson
import typer

from awa.core import logs
from awa.core.errors import abridged, marked, text_of
from awa.core.telemetry.job_logs import JobFormatter, show_job_ids
from awa.core.telemetry.log_records import rewrite_record
from awa.toolkit.cli.terminal import escaped_json, printable

LEVEL_VARIABLE: Final = "AWA_LOG_LEVEL"
# Python's default name of a process. The supervisor names its processes if it has several.
SINGLE_PROCESS: Final = "MainProcess"
_TEXT: Final = "%(asctime)s %(levelname)-7s %(name)s  %(message)s"
# These libraries log each connection or request at INFO.
_QUIET: Final = ("asyncio", "psycopg", "uvicorn")


class LogFormat(StrEnum):
    """The format of log lines."""

    TEXT = "text"
    JSON = "json"


LogFormatOption = Annotated[
    LogFormat | None,
    typer.Option(
        "--log-format",
        help="Format of the log: text, or json for one object per line, which includes --json. "
        "Default: the application's format, otherwise text.",
    ),
]


def configure_logging(log_format: LogFormat | None = None, *, debug: bool = False) -> None:
    """Configure what the application hasn't configured. Call this after importing it.

    AWA_LOG_LEVEL sets the level. If the application has configured handlers, it only changes the
    level of Awa's messages, and `log_format` the format of what goes to the console.
    """
    format_python_messages(log_format)
    named = os.environ.get(LEVEL_VARIABLE)
    level = logging.getLevelNamesMapping().get((named or "INFO").upper(), logging.INFO)
    root = logging.getLogger()
    if all(isinstance(handler, logging.NullHandler) for handler in root.handlers):
        to_stderr = logging.StreamHandler(sys.stderr)
        to_stderr.setFormatter(_text_formatter())
        to_stderr.addFilter(_is_new)
        root.addHandler(to_stderr)
        if root.level == logging.WARNING:  # Python's default
            root.setLevel(level)
        for name in _QUIET:
            if logging.getLogger(name).level == logging.NOTSET:
                logging.getLogger(name).setLevel(logging.WARNING)
    if named or debug:
        logging.getLogger(logs.NAME).setLevel(level if named else logging.DEBUG)
    if log_format is not None:
        shape = JsonFormatter() if log_format is LogFormat.JSON else _text_formatter()
        for handler in _console_handlers():
            handler.setFormatter(shape)
    for handler in _console_handlers():
        show_job_ids(handler)


def format_python_messages(log_format: LogFormat | None) -> None:
    """Format what Python writes to stderr as JSON, such as warnings and the exceptions of threads.

    This adds no handler, so it can be called before importing the application, whose own hooks win.
    """
    if log_format is not LogFormat.JSON or (stderr := logging.lastResort) is None:
        return
    stderr.setFormatter(JsonFormatter())

    def on_warning(message: object, category: type, filename: str, lineno: int, *_: object) -> None:
        text = f"{filename}:{lineno}: {category.__name__}: {message}"
        stderr.handle(logging.LogRecord("py.warnings", logging.WARNING, "", 0, text, (), None))

    def on_exception(text: str, args: Any) -> None:
        if args.exc_type is not SystemExit:
            error = args.exc_type, args.exc_value, args.exc_traceback
            stderr.handle(logging.LogRecord("py.exceptions", logging.ERROR, "", 0, text, (), error))

    if getattr(warnings.showwarning, "__module__", None) in {"warnings", "_py_warnings"}:
        warnings.showwarning = on_warning  # type: ignore[assignment]
    if threading.excepthook is threading.__excepthook__:
        threading.excepthook = partial(on_exception, "a thread ended with an exception")
    if sys.unraisablehook is sys.__unraisablehook__:
        sys.unraisablehook = partial(on_exception, "Python ignored an exception")


def _text_formatter() -> logging.Formatter:
    """Return a formatter that names the process, if it is one of several."""
    if current_process().name == SINGLE_PROCESS:
        return _TextFormatter(_TEXT)
    return _TextFormatter(_TEXT.replace("%(name)s", "%(processName)s %(name)s"))


class _TextFormatter(JobFormatter):
    def format(self, record: logging.LogRecord) -> str:
        record = copy.copy(record)  # the application's other handlers get its records unchanged
        rewrite_record(record, logs.confined if record.exc_info else marked)
        return printable(super().format(record))


class JsonFormatter(logging.Formatter):
    """Formats a record as a JSON object, with the fields that were passed as `extra`."""

    def format(self, record: logging.LogRecord) -> str:
        """Return one line."""
        if record.exc_info:
            record = copy.copy(record)
            rewrite_record(record, partial(abridged, max_chars=logs.TEXT_MAX_CHARS))
        at = datetime.fromtimestamp(record.created, UTC)
        line: dict[str, Any] = {
            "time": at.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname,
            "logger": record.name,
            "message": _message(record),
        }
        if record.processName != SINGLE_PROCESS:
            line["process"] = record.processName
        for name, value in vars(record).items():
            if name not in _STANDARD:
                line[f"extra_{name}" if name in _OWN else name] = value
        if record.exc_info and record.exc_info[1] is not None:
            problem = record.exc_info[1]
            line.setdefault("error", f"{type(problem).__name__}: {text_of(problem)}")
            line["traceback"] = self.formatException(record.exc_info)
        if record.stack_info:
            line["stack"] = record.stack_info
        try:
            data = orjson.dumps(line, default=text_of, option=orjson.OPT_NON_STR_KEYS)
            return escaped_json(data.decode())
        except orjson.JSONEncodeError:  # lone surrogates, huge integers, or tuples as keys
            # The standard library writes NaN and Infinity, which aren't JSON.
            text = json.dumps(line, default=text_of, skipkeys=True)
            return json.dumps(json.loads(text, parse_constant=lambda _: None))


def _message(record: logging.LogRecord) -> str:
    """Return the message, even if its arguments don't fit. Python would report that as text."""
    try:
        return record.getMessage()
    except Exception as problem:
        return f"{text_of(record.msg)} (can't be formatted: {text_of(problem)})"


_OWN: Final = {"time", "level", "logger"}
_STANDARD: Final = {
    *vars(logging.LogRecord("", 0, "", 0, "", (), None)),
    "asctime",
    "message",
    "taskName",
}


def _is_new(record: logging.LogRecord) -> bool:
    """Return False for a record that the application has already written to the console."""
    logger: logging.Logger | None = logging.getLogger(record.name)
    while logger is not None and logger.parent is not None:
        for handler in logger.handlers:
            if _is_console(handler) and record.levelno >= handler.level and handler.filter(record):
                return False
        logger = logger.parent
    return True


def _console_handlers() -> Iterator[logging.Handler]:
    loggers = [logging.root, *logging.root.manager.loggerDict.values()]
    for logger in loggers:
        if isinstance(logger, logging.Logger):
            yield from filter(_is_console, logger.handlers)


def _is_console(handler: logging.Handler) -> bool:
    return getattr(handler, "stream", None) in (sys.stdout, sys.stderr)
