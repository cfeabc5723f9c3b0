"""Encode and store what handlers return, and delete it after its retention."""

import json
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

from pydantic_core import from_json, to_json

from awa.core.arguments.changed_values import SECRET_MASK
from awa.core.arguments.details import parts_of
from awa.core.arguments.field_paths import at_place, place_of
from awa.core.db import run
from awa.core.db.arrays import int8_array, json_array
from awa.core.db.run import Connection
from awa.core.errors import ValidationError
from awa.core.logs import Log
from awa.core.outcome import TerminalError

RESULT_MAX_BYTES: Final = 1024 * 1024
UNSTORED: Final = "unstored"  # in the notes of a result: why null has taken its place
_HIDDEN_SECRET: Final = to_json(SECRET_MASK)

log = Log("awa.maintenance")


class EncodedResult(NamedTuple):
    """The JSON of a result, and the notes to store beside it."""

    text: bytes
    writes: Any


class UnstorableValue(ValueError):
    """A value has no JSON form that can be stored. Callers say which value it is."""

    def __init__(self, verdict: str, reason: str, hint: str) -> None:
        super().__init__(f"{verdict}: {reason}")
        self.reason = reason
        self.hint = hint


def encode_result(value: object) -> bytes:
    """Return a result as JSON. Raises TerminalError, because a retry would return it again."""
    try:
        return encode_value(value)
    except UnstorableValue as problem:
        raise TerminalError(f"the result {problem}; {problem.hint}") from None


def encode_value(value: object) -> bytes:
    """Return a result, a step's value or a signal's payload as JSON. Raises UnstorableValue."""
    return encode_and_read(value)[0]


def encode_and_read(value: object) -> tuple[bytes, Any]:
    """Return a value as JSON, and that JSON as it is parsed. Raises UnstorableValue."""
    try:
        text, read = _write(value)
    except Exception as problem:  # also from the application's serializers and generators
        reason = f"{problem}{at_place(place_of(_is_unwritable, value))}"
        raise UnstorableValue("can't be stored", reason, "return a JSON value or None") from None
    if len(text) > RESULT_MAX_BYTES:
        reason = f"{len(text)} bytes of JSON, and the limit is {RESULT_MAX_BYTES}"
        raise UnstorableValue("is too large", reason, "store it elsewhere and return its location")
    return text, read


def refuse_secrets(value: object, text: bytes) -> None:
    """Raise UnstorableValue if the JSON of a value has asterisks in place of a pydantic secret."""
    if _HIDDEN_SECRET in text and _has_secret(value):
        reason = f"a secret would become asterisks{at_place(place_of(_has_secret, value))}"
        raise UnstorableValue("can't be stored", reason, "return the name of the secret")


def _has_secret(value: object) -> bool:
    return hasattr(type(value), "get_secret_value") or any(
        map(_has_secret, parts_of(value).values())
    )


def _write(value: object) -> tuple[bytes, Any]:
    if isinstance(value, Iterator):  # it would run on the event loop, possibly forever
        _plain(value)
    text = to_json(value, by_alias=True, fallback=_plain)
    return text, _read(text) if len(text) <= RESULT_MAX_BYTES else None


def _is_unwritable(value: object) -> bool:
    try:
        _write(value)
    except Exception:
        return True
    return False


def _plain(value: object) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"a value of type {type(value).__name__} has no JSON form")


def _read(text: bytes) -> Any:
    try:
        return from_json(text, allow_inf_nan=False)
    except ValueError:
        from_json(text)  # raises for other causes, such as deep nesting
        raise ValueError("it contains NaN or an infinite number") from None


async def store_results(conn: Connection, results: Mapping[int, bytes]) -> None:
    """Store results by job id, in the transaction that completes the jobs."""
    if results:
        params = {"ids": int8_array(list(results)), "values": json_array(list(results.values()))}
        await run.tuples(conn, "engine/store_results", params)


async def store_notes(conn: Connection, notes: Mapping[int, str]) -> None:
    """Add notes by job id to the results that the transaction has stored."""
    params = {"ids": int8_array(list(notes)), "notes": list(notes.values())}
    await run.count(conn, "working/note_results", params)


async def read_notes(conn: Connection, job_id: int) -> dict[str, Any]:
    """Return the notes of a job's result. Raises ValidationError if it couldn't be stored."""
    text = await run.value(conn, "working/result_notes", {"id": job_id})
    return checked_notes(job_id, json.loads(text or "{}"))


def checked_notes(job_id: int, notes: dict[str, Any]) -> dict[str, Any]:
    """Return the notes of a job's result. Raises ValidationError if it couldn't be stored."""
    if UNSTORED in notes:
        raise ValidationError(f"job {job_id} has completed, but its result {notes[UNSTORED]}")
    return notes


async def expire(conn: Connection, *, keep_s: float, now: datetime | None = None) -> int:
    """Do one step of rotating and truncating the slots of results. Returns 1 if there was one."""
    outcome = await run.value(conn, "awa.expire_results", {"keep_s": keep_s, "now": now})
    if outcome == "busy":
        log.warning(
            "expired results can't be deleted until the transactions that have read "
            "awa.job_results end; `awa doctor` shows the oldest transaction"
        )
    return int(outcome in {"rotated", "pruned"})
