"""Read the JSON objects of a file one at a time, so that its size doesn't matter.

The objects may follow each other, on one line each or pretty-printed. They may also be the items of
an array, or of an array in an object such as `{"jobs": […]}`. This module only passes the brackets
and commas around the objects. The decoder of `loads_strictly` reads each object.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from json import JSONDecodeError
from typing import Any, Final, cast

from awa.core.errors import ValidationError
from awa.core.formats.files import MARK, File
from awa.core.json import INPUT_MAX_ITEMS, STRICT, LossyJsonError

# Enough for the start of a wrapper, and for most pretty-printed objects.
AHEAD_CHARS: Final = 4_096

# Files that were joined have a mark in between, and DOS programs end a file with Ctrl-Z.
_START: Final = re.compile(rf"[^\s,{MARK}\x1a]")

Objects = Iterator[tuple[int, dict[str, Any]]]


def objects_of(file: File, *, wrapper: str, max_chars: int, hint: str) -> Objects:
    """Yield each object with the number of its first line. Raises ValidationError.

    `wrapper` is the key of an object that holds the array, `max_chars` the limit of one object, and
    `hint` describes the expected form.
    """
    with closing(file.lines()) as lines:
        yield from _Reader(file, lines, wrapper, max_chars, hint).objects()


class _Reader:
    """A position in a file, and the text that has been read beyond it."""

    def __init__(
        self, file: File, lines: Iterator[tuple[int, str]], wrapper: str, max_chars: int, hint: str
    ) -> None:
        self._file = file
        self._lines = lines
        self._wrapper = wrapper
        self._opening = re.compile(rf'\[|\{{\s*"{wrapper}"\s*:\s*\[', re.IGNORECASE)
        self._max_chars = max_chars
        self._hint = hint
        self._text = ""
        self._at = 0
        self._line = 1

    def objects(self) -> Objects:
        has_arrays = self._next() and self._opening.match(self._text, self._at)
        while self._next():
            if has_arrays and (opening := self._opening.match(self._text, self._at)):
                self._advance(opening.end())
                yield from self._items()
                if opening[0] != "[":
                    self._pass_end_of_wrapper()
            else:
                yield self._line, self._object()

    def _items(self) -> Objects:
        while (character := self._next()) != "]":
            if not character:
                raise self._error('not JSON: the file ends before the "]" of its array')
            yield self._line, self._object()
        self._at += 1

    def _pass_end_of_wrapper(self) -> None:
        if self._next() != "}":
            raise self._error(f'expected "}}", because "{self._wrapper}" must be the only key')
        self._at += 1

    def _object(self) -> dict[str, Any]:
        if self._text[self._at] != "{":
            raise self._error("not a JSON object")
        while True:
            try:
                document, end = STRICT.raw_decode(self._text, self._at)
            except ValueError as error:
                if not (self._may_be_cut_off(error) and self._read_more_of_object()):
                    raise self._refusal(error) from None
            except RecursionError:
                raise self._error("this object is nested too deeply") from None
            except MemoryError:
                raise self._error("this object is too large for the available memory") from None
            else:
                self._advance(end)
                return cast("dict[str, Any]", document)

    def _may_be_cut_off(self, error: ValueError) -> bool:
        """Return whether more text could heal an error. No word or string spans two lines."""
        if isinstance(error, JSONDecodeError):
            return self._text.find("\n", error.pos) < 0
        return not self._text.endswith("\n")

    def _read_more_of_object(self) -> bool:
        """Double the object's text, so that all attempts cost at most twice the last one."""
        chars = len(self._text) - self._at
        if chars > self._max_chars:
            limit = f"the limit of {self._max_chars:,} characters"
            raise self._error(f"this object is longer than {limit}")
        if not self._read(min(chars, self._max_chars + 1 - chars)):
            return False
        self._file.check_items(self._text, INPUT_MAX_ITEMS, self._line)
        return True

    def _refusal(self, error: ValueError) -> ValidationError:
        if isinstance(error, LossyJsonError):
            return self._file.error(f"it has a {error}", line=self._line)
        if not isinstance(error, JSONDecodeError):
            return self._error("this object has an integer with too many digits")
        if error.pos == len(self._text):
            return self._error("not JSON: the file ends inside this object")
        line = self._line + self._text.count("\n", self._at, error.pos)
        return self._error(f"not JSON: the mistake is in line {line}")

    def _next(self) -> str:
        """Go to the next character that matters, and return it, or nothing at the file's end."""
        while not (found := _START.search(self._text, self._at)):
            self._advance(len(self._text))
            if not self._read(AHEAD_CHARS):
                return ""
        self._advance(found.start())
        if len(self._text) - self._at < AHEAD_CHARS:
            self._read(AHEAD_CHARS)
        return found[0]

    def _advance(self, to: int) -> None:
        self._line += self._text.count("\n", self._at, to)
        self._at = to

    def _read(self, chars: int) -> bool:
        """Add at least so many characters, or all that remain. Return whether there were any."""
        parts = [self._text[self._at :]]
        for _, part in self._lines:
            parts.append(part)
            if (chars := chars - len(part)) <= 0:
                break
        if len(parts) == 1:
            return False
        self._text = "".join(parts)
        self._at = 0
        return True

    def _error(self, problem: str) -> ValidationError:
        return self._file.error(problem, line=self._line, hint=self._hint)
