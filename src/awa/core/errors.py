"""Errors. All errors that Awa raises are an `AwaError`.

The command line turns `code` into an exit code, the HTTP API into a status.
"""

import os
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, ClassVar, Final

# An error may repeat its input, which can have any size.
MESSAGE_MAX_CHARS: Final = 4_000
FIELD_MAX_CHARS: Final = 1_000
FIELDS_MAX: Final = 50
CONTINUED: Final = "\n      | "  # further right than any command that Awa suggests
_UNMARKED_BREAK: Final = re.compile(r"\r\n|\n(?! {6}\| )|[\r\v\f\x1c-\x1e\x85\u2028\u2029]")


@dataclass(frozen=True, slots=True)
class FieldProblem:
    """An invalid field, as listed in `ValidationError.fields`.

    Attributes:
        field: The name or path of the field, such as "unique_opts.key".
        message: What is wrong with its value.
    """

    field: str
    message: str


# While `manage.py` runs one of Awa's commands, a function that respells the commands in a text.
respellers: Final[list[Callable[[str], str]]] = []


def respelled(text: str) -> str:
    """Return a text with the commands that it suggests as the reader has to type them."""
    return respellers[-1](text) if respellers else text


class AwaError(Exception):
    """The base class of the errors that a client raises.

    Attributes:
        code: An identifier for the type of error, such as "not_found".
        message: What happened.
        hint: What to do next, or None.
        fields: A `FieldProblem` for each invalid field.
        details: JSON values for programs, such as the object's current state, or None.
    """

    code: ClassVar[str] = "error"
    # The message with and without the name of its database; see `name_in_message`.
    _named_message: str | None = None
    _plain_message = ""

    def __init__(
        self,
        message: str,
        *,
        hint: str | None = None,
        fields: Iterable[FieldProblem] = (),
        details: Mapping[str, Any] | None = None,
    ) -> None:
        self.message: str = abridged(message, MESSAGE_MAX_CHARS)
        super().__init__(self.message)
        self.hint: str | None = hint and abridged(hint, MESSAGE_MAX_CHARS)
        self.fields: tuple[FieldProblem, ...] = tuple(map(_abridged_problem, fields))
        self.details: dict[str, Any] | None = None if details is None else dict(details)

    def __str__(self) -> str:
        return self.message if self.hint is None else f"{self.message} ({self.hint})"


class ValidationError(AwaError):
    """The input is invalid. See `fields`."""

    code = "invalid"


class NotFound(AwaError):
    """The object doesn't exist."""

    code = "not_found"


class Conflict(AwaError):
    """The object's current state doesn't allow this."""

    code = "conflict"


class UniqueConflict(Conflict):
    """A unique job was rejected because it duplicates another job.

    Attributes:
        job_id: The ID of the existing job, or None if both jobs are from the same call.
    """

    code = "unique_conflict"

    def __init__(
        self,
        message: str,
        *,
        hint: str | None = None,
        fields: Iterable[FieldProblem] = (),
        details: Mapping[str, Any] | None = None,
        job_id: int | None = None,
    ) -> None:
        super().__init__(
            message, hint=hint, fields=fields, details={"job_id": job_id, **(details or {})}
        )
        self.job_id = job_id


class SchemaNotMigrated(AwaError):
    """The database's schema is missing, or belongs to another version."""

    code = "schema_not_migrated"


class UnknownJobKind(AwaError):
    """No task is registered for this kind of job."""

    code = "unknown_job_kind"


class _DatabaseDetails(dict[str, Any]):
    """Details in which `outcome_unknown` is false unless it is set."""

    def __missing__(self, key: str) -> bool:
        if key != "outcome_unknown":
            raise KeyError(key)
        return False


class DatabaseError(AwaError):
    """The database rejected the statement or can't be reached.

    Its `details` are never None. If `details["outcome_unknown"]` is true, the call may have been
    committed.
    """

    code = "database"
    _details: _DatabaseDetails

    @property
    def details(self) -> dict[str, Any]:
        """JSON values for programs."""
        return self._details

    @details.setter
    def details(self, details: Mapping[str, Any] | None) -> None:
        self._details = _DatabaseDetails(details or {})


class NoDatabase(DatabaseError):
    """No database URL was given."""

    code = "no_database"


class ReadOnly(AwaError):
    """This server or client is read-only."""

    code = "read_only"


class Forbidden(AwaError):
    """The caller's role doesn't allow this."""

    code = "forbidden"


class Unauthorized(AwaError):
    """The caller is unknown."""

    code = "unauthorized"


class NotConfirmed(AwaError):
    """A large or irreversible change wasn't confirmed."""

    code = "not_confirmed"


class TooMany(AwaError):
    """There are too many requests. Retry after `details["retry_after_s"]` seconds."""

    code = "too_many"


class TooSlow(AwaError):
    """The query would take too long. The hint says how to narrow it."""

    code = "too_slow"


def no_database() -> NoDatabase:
    """Return the error that lists the ways to give a database URL."""
    if os.environ.get("AWA_DATABASES"):
        return NoDatabase(
            "AWA_DATABASES lists a fleet, but this client needs a single database",
            hint="use awa.Fleet() instead of AsyncClient(), or set AWA_DATABASE_URL",
        )
    return NoDatabase(
        "no database is configured",
        hint='set AWA_DATABASE_URL, or pass a URL: AsyncClient("postgresql://…") or '
        "--database-url postgresql://…; --embedded starts a server without installing one",
    )


def name_in_message(name: str, error: AwaError) -> None:
    """Start an error's message with the name of a database, and remember the plain message."""
    error._plain_message = message_without_name(error)
    error.message = error._named_message = f"database {name}: {error._plain_message}"
    error.args = (error.message, *error.args[1:])


def message_without_name(error: AwaError) -> str:
    """Return an error's message from before `name_in_message`, unless it was replaced since."""
    return error._plain_message if error.message == error._named_message else error.message


def invalid_field(field: str, message: str, *, hint: str | None = None) -> ValidationError:
    """Return a ValidationError about one field."""
    return ValidationError(f"{field}: {message}", hint=hint, fields=[FieldProblem(field, message)])


def shortened(text: str, max_chars: int) -> str:
    """Return a text, or its start and an ellipsis."""
    return text if len(text) <= max_chars else text[: max_chars - 1] + "…"


def abridged(text: str, max_chars: int) -> str:
    """Return a text, or its start and end around the number of characters that are left out."""
    if len(text) <= max_chars:
        return text
    kept = max_chars // 2 - 20  # leaves room for the note
    return f"{text[:kept]} … {len(text) - 2 * kept:,} characters left out … {text[-kept:]}"


def _abridged_problem(problem: FieldProblem) -> FieldProblem:
    texts = problem.field, problem.message
    return FieldProblem(*(abridged(text, FIELD_MAX_CHARS) for text in texts))


def marked(text: str) -> str:
    """Mark each continued line of a user's text, so that it can't pass for one of Awa's lines.

    A second call changes nothing.
    """
    return _UNMARKED_BREAK.sub(CONTINUED, text)


def deleted_directory() -> str | None:
    """Return what to do if the working directory has been deleted, and otherwise None."""
    try:
        os.getcwd()  # noqa: PTH109
    except FileNotFoundError:
        return (
            "the working directory has been deleted, for example with an old release; start the "
            "command again in a directory that exists"
        )
    return None


def invalid_fields(subject: str, problems: Iterable[FieldProblem]) -> ValidationError:
    """Return a ValidationError about several fields of one object, such as "filter" or "spec"."""
    listed = tuple(problems)
    sentences = "; ".join(f"{p.field}: {p.message}" if p.field else p.message for p in listed)
    return ValidationError(f"invalid {subject}: {sentences}", fields=listed)


def install_hint(extra: str) -> str:
    """Return how to install an extra from a checkout, because Awa isn't on a package index."""
    return f"add the extra awa-jobs[{extra}] from your checkout, as in docs/guide/install.md"


def text_of(value: object) -> str:
    """Return the text of an exception or another value of the application, whose `__str__` may
    fail.
    """
    try:
        return str(value)
    except BaseException as problem:  # like Python's own tracebacks
        return f"<{type(value).__name__}, whose text failed with {type(problem).__name__}>"


def nearest(misspelt: object, candidates: Iterable[str]) -> str | None:
    """Return the candidate that is most similar to a misspelt name, or None if none is similar."""
    names = {str(name).lower(): str(name) for name in candidates}
    close = get_close_matches(str(misspelt)[:200].lower(), names, n=1)
    return names[close[0]] if close else None


def suggestion(misspelt: object, candidates: Iterable[str]) -> str:
    """Return "did you mean …?" with the nearest known name, or all names if none is similar."""
    names = list(candidates)
    close = nearest(misspelt, names)
    return f"did you mean {close!r}?" if close else f"expected one of {', '.join(names) or 'none'}"
