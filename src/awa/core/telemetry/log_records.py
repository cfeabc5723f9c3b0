"""Replace secrets and other texts in a log record, before any handler formats it."""

import logging
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from traceback import format_exception
from typing import Any, Final

from awa.core.errors import text_of

# Deeper parts of a logged value are checked as one text.
NESTING_MAX_LEVELS: Final = 6
CHAIN_MAX_EXCEPTIONS: Final = 50

_STANDARD_FIELDS: Final = frozenset(vars(logging.LogRecord("", 0, "", 0, "", (), None)))

Hide = Callable[[str], str]


def hide_in_record(record: logging.LogRecord, hide: Hide) -> None:
    """Replace secrets in the message, the exception and the extra fields. The rest is untouched."""
    raised, record.exc_info = record.exc_info, None
    try:
        record.exc_info = _hidden(raised, hide)
        _hide_in_fields(record, hide)
    except Exception as problem:  # of the application's values; a log call must not raise it
        record.msg = f"a message was left out: checking it for secrets raised {type(problem)}"
        record.args = ()
        vars(record).update(dict.fromkeys(vars(record).keys() - _STANDARD_FIELDS))


def rewrite_record(record: logging.LogRecord, rewrite: Hide) -> None:
    """Rewrite the message and the texts of the exception. Parts that don't change are kept."""
    with suppress(Exception):  # the arguments don't fit, which a handler reports
        if (shown := rewrite(message := record.getMessage())) != message:
            record.msg, record.args = shown, ()
    _, problem, frames = record.exc_info or (None, None, None)
    if problem is not None and any(rewrite(text) != text for text in _texts_in(problem)):
        stand_in = _stand_in(problem, rewrite)
        record.exc_info, record.exc_text = (type(stand_in), stand_in, frames), None


def _texts_in(problem: BaseException) -> Iterator[str]:
    """Yield the texts and notes of an exception, and of those that it refers to."""
    pending: list[BaseException | None] = [problem]
    seen: set[int] = set()
    while pending:
        if (other := pending.pop()) is not None and id(other) not in seen:
            seen.add(id(other))
            yield from map(text_of, (other, *_notes_of(other)))
            members = other.exceptions if isinstance(other, BaseExceptionGroup) else ()
            pending += (other.__cause__, other.__context__, *members)


def _notes_of(problem: BaseException) -> list[object]:
    """The `__getattr__` of an exception may raise or return anything for a name that it lacks."""
    with suppress(Exception):
        return list(problem.__notes__)
    return []


def _hide_in_fields(record: logging.LogRecord, hide: Hide) -> None:
    if not isinstance(record.msg, str) and not record.args:  # a structured message
        record.msg = _hidden(_with_exception(record.msg), hide)
    else:
        try:
            message = record.getMessage()
        except Exception:  # a handler reports this, with the message and its arguments
            record.msg, record.args = _hidden(record.msg, hide), _hidden(record.args, hide)
        else:
            if (shown := hide(message)) != message:
                record.msg = shown
                record.args = ()
    fields = vars(record)
    fields.update({name: _hidden(fields[name], hide) for name in fields.keys() - _STANDARD_FIELDS})


def _with_exception(message: object) -> object:
    """Resolve structlog's `exc_info=True`, whose formatter would fetch the exception unchecked."""
    if (
        isinstance(message, dict)
        and message.get("exc_info") is True
        and sys.exception() is not None
    ):
        return message | {"exc_info": sys.exc_info()}
    return message


def _hidden(value: Any, hide: Hide, levels: int = NESTING_MAX_LEVELS) -> Any:
    """Return the value itself if it has no secret, and otherwise plain values without any."""
    match value:
        case str():
            return value if (shown := hide(value)) == value else shown
        case BaseException():
            text = "".join([*format_exception(type(value), value, None), text_of(_Repr(value))])
            return value if hide(text) == text else _stand_in(value, hide)
        case tuple((type(), BaseException() as problem, frames)):
            stand_in = _hidden(problem, hide)
            return value if stand_in is problem else (type(stand_in), stand_in, frames)
        case logging.Logger():  # structlog passes it to its processors
            return value
    if not (levels and isinstance(value, Mapping | list | tuple)):
        texts = text_of(value), text_of(_Repr(value))
        return value if all(hide(text) == text for text in texts) else hide(texts[0])
    items = [*value, *value.values()] if isinstance(value, Mapping) else value
    new_items = [_hidden(item, hide, levels - 1) for item in items]
    if all(new is old for new, old in zip(new_items, items, strict=True)):
        return value
    if isinstance(value, Mapping):
        return dict(zip(new_items[: len(value)], new_items[len(value) :], strict=True))
    return new_items if isinstance(value, list) else tuple(new_items)


class _Repr:
    """Lets `text_of`, which never raises an error, return the `repr` of a value."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __str__(self) -> str:
        return repr(self._value)


def _stand_in(
    problem: BaseException, hide: Hide, copies: dict[int, BaseException] | None = None
) -> BaseException:
    """Return an exception that is printed like this one, which its handler may still need."""
    copies = {} if copies is None else copies
    if id(problem) in copies:
        return copies[id(problem)]
    kind: type = type(problem)
    copy: BaseException
    if isinstance(problem, BaseExceptionGroup):
        members = [_stand_in(member, hide, copies) for member in problem.exceptions]
        copy = _namesake(kind, ExceptionGroup)(hide(problem.message), members)
    else:
        copy = _namesake(kind, Exception)(hide(text_of(problem)))
    copies[id(problem)] = copy
    for note in _notes_of(problem):
        copy.add_note(hide(text_of(note)))
    cause = problem.__cause__
    context = None if problem.__suppress_context__ else problem.__context__
    if len(copies) < CHAIN_MAX_EXCEPTIONS and cause is not None:
        copy.__cause__ = _stand_in(cause, hide, copies)
    elif len(copies) < CHAIN_MAX_EXCEPTIONS and context is not None:
        copy.__context__ = _stand_in(context, hide, copies)
    stand_in: BaseException = copy.with_traceback(problem.__traceback__)
    return stand_in


@lru_cache
def _namesake(kind: type, base: type) -> type:
    names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
    return type(kind.__name__, (base,), names)
