"""Report errors of commands: a sentence and a hint on stderr, or the HTTP error object with
`--json`.

`--debug` or AWA_DEBUG shows the traceback.
"""

import os
import re
import sys
import traceback
from dataclasses import dataclass, replace
from shutil import get_terminal_size
from textwrap import fill
from typing import Any, Final

import orjson
import typer

from awa.core import errors
from awa.core.errors import (
    FIELDS_MAX,
    MESSAGE_MAX_CHARS,
    AwaError,
    abridged,
    install_hint,
    marked,
    nearest,
)
from awa.toolkit.cli.options import without_passwords
from awa.toolkit.cli.suggestions import chosen_database, in_same_database
from awa.toolkit.cli.terminal import escaped_json, printable
from awa.toolkit.hints import terminal_lines

# The exit codes are part of the public interface.

DONE: Final = 0
FAILED: Final = 1
"""The database is unavailable, the schema isn't migrated, or the operation failed."""
WRONG_INPUT: Final = 2
"""Invalid usage, filter or spec."""
NOT_FOUND: Final = 3
REFUSED: Final = 4
"""Not confirmed, read-only, not permitted, or not possible in the current state."""
INTERRUPTED: Final = 130
"""Ctrl-C: 128 + SIGINT."""
BROKEN_PIPE: Final = 141
"""The reader of the output has ended (`awa job list | head -1`): 128 + SIGPIPE."""

# `typer.TyperException`, which older versions of typer have as click's exception.
_USAGE_ERROR: Final = [base for base in typer.BadParameter.mro() if hasattr(base, "exit_code")][-1]
# The first match decides, so subclasses come before their parents.
_BY_ERROR: Final[tuple[tuple[type[errors.AwaError], int], ...]] = (
    (errors.ValidationError, WRONG_INPUT),
    (errors.UnknownJobKind, WRONG_INPUT),
    (errors.NotFound, NOT_FOUND),
    (errors.Conflict, REFUSED),
    (errors.NotConfirmed, REFUSED),
    (errors.ReadOnly, REFUSED),
    (errors.Forbidden, REFUSED),
    (errors.Unauthorized, REFUSED),
    (errors.AwaError, FAILED),
)


def exit_code(error: errors.AwaError) -> int:
    """Return the exit code of an error."""
    return next(code for kind, code in _BY_ERROR if isinstance(error, kind))


class Interrupted(Exception):
    """Ctrl-C, with a message about the state that it left."""


@dataclass(frozen=True, slots=True)
class ErrorReport:
    """An error as it is shown. `code` is the API's error code, and `status` is the exit code."""

    code: str
    message: str
    status: int
    hint: str | None = None
    fields: tuple[dict[str, str], ...] = ()
    details: dict[str, Any] | None = None

    def as_error_object(self) -> dict[str, Any]:
        """Return the error as the HTTP API does."""
        body: dict[str, Any] = {
            "code": self.code,
            "message": self.message,
            "fields": list(self.fields),
        }
        if self.hint:
            body["hint"] = self.hint
        if self.details:
            body["details"] = self.details
        return {"error": body}


class ReportedError(Exception):
    """An error that another process has described."""

    def __init__(self, report: ErrorReport) -> None:
        super().__init__(report.message)
        self.report = report


def report_error(error: BaseException, *, as_json: bool, debug: bool) -> int:
    """Print an error to stderr, and return the exit code."""
    if debug and not isinstance(error, KeyboardInterrupt | Interrupted | ReportedError):
        traceback.print_exception(error, file=sys.stderr)
    report = describe(error)
    if as_json:
        _write_json(report)
    else:
        _write_text(report)
    return report.status


def describe(error: BaseException) -> ErrorReport:
    """Return the error to show for an exception."""
    match error:
        case ReportedError():
            return error.report
        case Interrupted():
            return ErrorReport("interrupted", str(error), INTERRUPTED)
        case KeyboardInterrupt():
            return ErrorReport("interrupted", "Interrupted.", INTERRUPTED)
        case _ if sys.platform == "win32" and _needs_unix(error):
            message = "This command needs Linux or macOS."
            return ErrorReport("missing", message, FAILED, "on Windows, use WSL")
        case AwaError():
            return _of_awa(error)
        case _ if isinstance(error, _USAGE_ERROR):
            return _of_usage(error)
        case typer.Abort():
            return ErrorReport("not_confirmed", "Not confirmed. Nothing was changed.", REFUSED)
        case ModuleNotFoundError() if error.name and not error.name.startswith("awa"):
            return _of_missing_module(error.name)
        case FileNotFoundError() if advice := errors.deleted_directory():
            return ErrorReport("os", _sentence(advice), FAILED)
        case OSError() if error.filename:
            message = f"{error.filename}: {error.strerror or error}."
            return ErrorReport("os", message, FAILED)
    message = abridged(f"unexpected error: {type(error).__name__}: {error}", MESSAGE_MAX_CHARS)
    hint = "run it again with --debug to see the traceback"
    return ErrorReport("internal", message, FAILED, hint)


def _needs_unix(error: BaseException) -> bool:
    """Return whether Windows lacks a module, a system call or the event loop that was needed."""
    match error:
        case ModuleNotFoundError():
            return error.name in sys.stdlib_module_names
        case AttributeError():
            return getattr(error.obj, "__name__", None) in {"os", "signal", "socket"}
    return isinstance(error, NotImplementedError) or "ProactorEventLoop" in str(error)


def _of_awa(error: AwaError) -> ErrorReport:
    return ErrorReport(
        error.code,
        _sentence(error.message),
        exit_code(error),
        error.hint,
        tuple({"field": f.field, "message": f.message} for f in error.fields[:FIELDS_MAX]),
        error.details,
    )


def _of_usage(error: Any) -> ErrorReport:
    """Return the error for invalid usage: an unknown option, a missing argument, or a wrong
    type.
    """
    context = getattr(error, "ctx", None)
    command = context.command_path if context else "awa"
    status = WRONG_INPUT if error.exit_code == 2 else FAILED
    message = error.format_message().replace("\n", " ").replace(": Value error, ", ": ")
    words = abridged(message.strip(), MESSAGE_MAX_CHARS) or f"{command} needs a command"
    hint = f"for all options, run: {command} --help"
    return ErrorReport("usage", _sentence(words + _nearest(words, context)), status, hint)


def _nearest(words: str, context: Any) -> str:
    """Suggest the most similar command."""
    unknown = re.fullmatch(r"No such command '(.*)'\.?", words)
    commands = list(getattr(context.command, "commands", ())) if unknown and context else []
    close = nearest(unknown[1], commands) if unknown else None
    return f" Did you mean {close!r}?" if close else ""


_EXTRA_OF_PACKAGE: Final = {
    "fastapi": "server",
    "jinja2": "server",
    "starlette": "server",
    "uvicorn": "server",
    "watchfiles": "reload",
}


def _of_missing_module(name: str) -> ErrorReport:
    extra = _EXTRA_OF_PACKAGE.get(name)
    hint = install_hint(extra) if extra else f"install {name}"
    return ErrorReport("missing", f"The package {name!r} is not installed.", FAILED, hint)


def _sentence(text: str) -> str:
    text = text.strip()
    return text if text.endswith((".", "!", "?")) else f"{text}."


def _hint(text: str) -> str:
    """Return a hint as a sentence. A command at its end gets no full stop, so it can be copied."""
    sentence = text if text.startswith("awa ") else text[:1].upper() + text[1:]
    return sentence if ": " in sentence else _sentence(sentence)


def _plain_text(report: ErrorReport) -> str:
    label = "" if report.status == INTERRUPTED else _red("Error: ")
    lines = [marked(report.message)]
    lines += [
        marked(f"  {f['field']}: {f['message']}")
        for f in report.fields
        if f["message"] not in report.message
    ]
    if report.hint:
        lines.append(f"Hint: {_hint(report.hint)}")
    return label + printable("\n".join(lines))


def _write_json(report: ErrorReport) -> None:
    hint = report.hint and in_same_database(report.hint)
    report = replace(report, message=in_same_database(report.message), hint=hint)
    text = escaped_json(orjson.dumps(report.as_error_object(), default=str).decode())
    print(without_passwords(text), file=sys.stderr)


def _write_text(report: ErrorReport) -> None:
    """Write to stderr. On a terminal, lines without a command are wrapped."""
    for line, may_wrap in terminal_lines(without_passwords(_plain_text(report)), chosen_database()):
        if may_wrap and sys.stderr.isatty():
            print(fill(line, get_terminal_size().columns, break_long_words=False), file=sys.stderr)
        else:
            print(line, file=sys.stderr)


def _red(text: str) -> str:
    if sys.stderr.isatty() and "NO_COLOR" not in os.environ:
        return f"\x1b[1;31m{text}\x1b[0m"
    return text
