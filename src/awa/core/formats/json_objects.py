"""Read the JSON objects of a file one at a time, so that its size doesn't matter.

The objects may follow each other, on one line each or pretty-printed. They may also be the items of
an array, or of an array in an object such as `{"jobs": […]}`.
"""

import re
from collections.abc import Iterator
from contextlib import closing, suppress
from decimal import Decimal
from json import JSONDecodeError
from typing import Any, Final

from awa.core.errors import ValidationError
from awa.core.formats.files import MARK, File
from awa.core.json import STRICT, LossyJsonError, exact_float, without_duplicates

NESTING_MAX_LEVELS: Final = 1_000

# Files that were joined have a mark in between, and DOS programs end a file with Ctrl-Z.
_START: Final = re.compile(rf"[^\s,{MARK}\x1a]")
# A bracket that may end an object. ijson frees its buffer only if a part ends outside a string.
_END: Final = re.compile(
    rf"""(?x) [}}\]] (?= \s* (?: [{MARK}\x1a] | \{{\s*" | ,\s* (?: [\]{MARK}\x1a] | $ )
                            | ,\s* [{{\[] \s* (?: ["{{}}\]] | $ ) ) )"""
)

Objects = Iterator[tuple[int, dict[str, Any]]]


def objects_of(file: File, *, wrapper: str, max_chars: int, hint: str) -> Objects:
    """Yield each object with the number of its first line. Raises ValidationError.

    `wrapper` is the key of an object that holds the array, `max_chars` the limit of one object, and
    `hint` describes the expected form.
    """
    reader = _Reader(file, wrapper, max_chars, hint)
    try:
        with closing(file.lines()) as lines:
            for line, text in lines:
                yield from reader.read(line, text)
        reader.check_end()
    except LossyJsonError as error:
        raise file.error(f"it has a {error}", line=reader.start) from None
    except MemoryError:
        raise reader.error("this object is too large for the available memory") from None
    finally:
        reader.close()


class _Reader:
    """Builds objects from the events of ijson, with the checks of `loads_strictly`."""

    def __init__(self, file: File, wrapper: str, max_chars: int, hint: str) -> None:
        # The backend in C changes lone surrogates silently, and crashes on very long integers.
        from ijson import JSONError, get_backend, sendable_list

        self._file = file
        self._wrapper = wrapper
        self._object = re.compile(rf'\{{(?!\s*"{wrapper}")', re.IGNORECASE)
        self._max_chars = max_chars
        self._hint = hint
        self._events = sendable_list()
        self._parser = get_backend("python").basic_parse_coro(self._events, multiple_values=True)
        self._syntax_errors = (JSONError, JSONDecodeError)
        self._around = ""  # the open brackets around the objects
        self._open: list[list[Any]] = []  # the keys and values of each open level of an object
        self._has_arrays: bool | None = None  # the start of the file decides
        self._needs_comma = False
        self._chars = 0
        self.start = 1

    def error(self, problem: str) -> ValidationError:
        return self._file.error(problem, line=self.start, hint=self._hint)

    def read(self, line: int, text: str) -> Objects:
        """Yield the objects that end in a line, or in a part of a long line."""
        at = 0
        while at < len(text):
            if not self._open and self._around != "{":
                if not (first := _START.search(text, at)):
                    return
                at = first.start()
                self.start = line
                if first[0] not in "{[]":
                    raise self.error("not a JSON object")
                if whole := self._on_one_line(text, at):
                    self._has_arrays = bool(self._has_arrays)
                    yield line, whole[0]
                    at = whole[1] + text.startswith("\n", whole[1])
                    continue
                if self._needs_comma and first[0] != "]":
                    self._send(line, ",")
            end = found.end() if (found := _END.search(text, at)) else len(text)
            yield from self._streamed(line, text[at:end])
            at = end

    def check_end(self) -> None:
        if self._open or self._around == "{":
            raise self.error("not JSON: the file ends inside this object")
        if self._around:
            raise self.error('not JSON: the file ends before the "]" of its array')
        self._send(self.start, "[]")  # ijson holds back the start of a word or a string
        if len(self._events) != len("[]"):
            raise self.error("not JSON: something follows the last object")

    def close(self) -> None:
        with suppress(*self._syntax_errors):  # `check_end` reports an incomplete file
            self._parser.close()

    def _on_one_line(self, text: str, at: int) -> tuple[dict[str, Any], int] | None:
        """Return an object that needs no streaming, which is ten times slower, and its end."""
        if self._object.match(text, at):
            try:
                return STRICT.raw_decode(text, at)
            except LossyJsonError:
                if text.endswith("\n"):  # otherwise a number may be cut off
                    raise
            except ValueError, RecursionError:
                return None  # the object goes on, or ijson will report the mistake
        return None

    def _streamed(self, line: int, part: str) -> Objects:
        self._chars += len(part)
        if self._chars > self._max_chars:
            limit = f"the limit of {self._max_chars:,} characters"
            raise self.error(f"this object is longer than {limit}")
        self._send(line, part)
        for event, value in self._events:
            if not self._open:
                self._between_objects(line, event)
            elif (whole := self._in_object(event, value)) is not None:
                self._has_arrays = bool(self._has_arrays)
                self._needs_comma = bool(self._around)
                self._chars = 0
                yield self.start, whole
        self._events.clear()

    def _send(self, line: int, part: str) -> None:
        try:
            self._parser.send(part.encode())
        except self._syntax_errors:  # their texts repeat the file's contents
            raise self.error(f"not JSON: the mistake is in line {line}") from None

    def _between_objects(self, line: int, event: str) -> None:
        self.start = line
        self._needs_comma = False
        if event == "start_map":
            self._open.append([])
        elif event == "start_array" and self._takes_array():
            self._around = "["
            self._has_arrays = True
        elif event in ("end_array", "end_map"):
            self._around = self._around[:-1]
        elif event == "map_key":
            raise self.error(f'expected "}}", because "{self._wrapper}" must be the only key')
        else:
            raise self.error("not a JSON object")

    def _in_object(self, event: str, value: Any) -> dict[str, Any] | None:
        """Add an event to the open object, and return the object if it is complete."""
        if event == "start_array" and self._is_wrapper():
            self._around = "{["
            self._has_arrays = True
            self._open.clear()
        elif event in ("start_map", "start_array"):
            if len(self._open) == NESTING_MAX_LEVELS:
                raise self.error("this object is nested too deeply")
            self._open.append([])
        elif event == "end_map":
            items = self._open.pop()
            document = without_duplicates(list(zip(items[::2], items[1::2], strict=True)))
            if not self._open:
                return document
            self._open[-1].append(document)
        elif event == "end_array":
            self._open[-2].append(self._open.pop())
        else:
            self._open[-1].append(exact_float(str(value)) if type(value) is Decimal else value)
        return None

    def _is_wrapper(self) -> bool:
        first, *inner = self._open
        is_first_key = not inner and len(first) == 1
        return is_first_key and first[0].lower() == self._wrapper and self._takes_array()

    def _takes_array(self) -> bool:
        return not self._around and self._has_arrays is not False
