"""Read the JSON objects of a file one at a time, so that its size doesn't matter.

The objects may follow each other, on one line each or pretty-printed. They may also be the items of
an array, or of an array in an object such as `{"jobs": […]}`.
"""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from typing import Any, Final

from awa.core.errors import ValidationError
from awa.core.formats.files import BLOCK_BYTES, MARK, File
from awa.core.json import STRICT, LossyJsonError

_BLANK: Final = re.compile(rf"[\s{MARK}\x1a]*")  # DOS programs end a file with Ctrl-Z
_NEXT_IN_FILE: Final = re.compile(r"\s*(?=\{)")
_NEXT_IN_ARRAY: Final = re.compile(r"\s*,\s*(?=\{)")
# An error this close to the end of the text that was read may come from a value that is cut off.
_CUT_MAX_CHARS: Final = 16
_GROWTH: Final = 8
# Finds the end of a value without keeping its objects, which take ten times the size of the text.
_SKIMMER: Final = json.JSONDecoder(object_pairs_hook=len, parse_float=len, parse_int=len)


def objects_of(
    file: File, *, wrapper: str, max_chars: int, hint: str
) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield each object with the number of its first line. Raises ValidationError.

    `wrapper` is the key of an object that holds the array, `max_chars` the limit of one object, and
    `hint` describes the expected form.
    """
    with closing(file.blocks()) as blocks:
        reader = _Reader(file, blocks, max_chars, hint)
        opening = re.compile(rf'\[|\{{\s*"{wrapper}"\s*:\s*\[', re.IGNORECASE)
        has_arrays = reader.next_char() != "" and reader.is_at(opening)
        while reader.next_char():
            if has_arrays and (opened := reader.take(opening)):
                yield from reader.items()
                if opened != "[" and not reader.skip("}"):
                    raise reader.error(f'expected "}}", because "{wrapper}" must be the only key')
            else:
                yield reader.line, reader.next_object()
                if not has_arrays:
                    yield from reader.following(_NEXT_IN_FILE)
            reader.skip(",")


class _Reader:
    """A position in a file, with the part of the text that follows it."""

    def __init__(self, file: File, blocks: Iterator[str], max_chars: int, hint: str) -> None:
        self._file = file
        self._blocks = blocks
        self._max_chars = max_chars
        self._hint = hint
        self._text = ""
        self._at = 0
        self._has_more = True
        self.line = 1

    def error(self, problem: str) -> ValidationError:
        return self._file.error(problem, line=self.line, hint=self._hint)

    def next_char(self) -> str:
        """Skip white space, and return the character after it, or "" at the end of the file."""
        while True:
            self.take(_BLANK)
            if self._unread_chars() >= BLOCK_BYTES // 2 or not self._has_more:
                return self._text[self._at : self._at + 1]
            self._read(BLOCK_BYTES)

    def is_at(self, pattern: re.Pattern[str]) -> bool:
        return pattern.match(self._text, self._at) is not None

    def take(self, pattern: re.Pattern[str]) -> str:
        match = pattern.match(self._text, self._at)
        if match is None:
            return ""
        self._advance(match.end())
        return match[0]

    def skip(self, char: str) -> bool:
        is_next = self.next_char() == char
        if is_next:
            self._at += 1
        return is_next

    def items(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield the objects of an array whose bracket has been read."""
        while not self.skip("]"):
            if not self.next_char():
                raise self.error('not JSON: the file ends before the "]" of its array')
            yield self.line, self.next_object()
            yield from self.following(_NEXT_IN_ARRAY)
            if not self.skip(",") and self.next_char() not in ("]", ""):
                raise self.error('not JSON: expected "," or "]" after an item of the array')

    def following(self, separator: re.Pattern[str]) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield the next objects quickly, and leave anything unusual to `next_object`."""
        text = self._text
        while self._unread_chars() <= 2 * BLOCK_BYTES and (
            match := separator.match(text, self._at)
        ):
            try:
                value, end = STRICT.raw_decode(text, match.end())
            except (ValueError, RecursionError):
                return
            line = self.line + match[0].count("\n")
            self._advance(end)
            yield line, value

    def next_object(self) -> dict[str, Any]:
        if self.next_char() != "{":
            raise self.error("not a JSON object")
        try:
            decoded = self._decode(STRICT) if self._unread_chars() <= 2 * BLOCK_BYTES else None
            if decoded is None:
                self._read_whole_value()
                decoded = STRICT.raw_decode(self._text, self._at)
        except json.JSONDecodeError as error:
            raise self._syntax_error(error) from None
        except LossyJsonError as error:
            raise self._file.error(f"it has a {error}", line=self.line) from None
        except ValueError:
            raise self.error("it has an integer with thousands of digits") from None
        except RecursionError:
            raise self.error("this object is nested too deeply") from None
        except MemoryError:
            raise self.error("this object is too large for the available memory") from None
        value: dict[str, Any] = decoded[0]
        self._advance(decoded[1])
        return value

    def _syntax_error(self, error: json.JSONDecodeError) -> ValidationError:
        if not self._has_more and not self._text[error.pos :].strip():
            return self.error("not JSON: the file ends inside this object")
        lines = self._text.count("\n", self._at, error.pos)
        where = f"line {self.line + lines}, column {error.colno}"
        if not lines:
            where = f"character {error.pos - self._at + 1} of the object"
        return self.error(f"not JSON: {error.msg.removesuffix(' at')} at {where}")

    def _read_whole_value(self) -> None:
        while (
            decoded := self._decode(_SKIMMER)
        ) is None and self._unread_chars() <= self._max_chars:
            self._read(min(self._unread_chars() * _GROWTH, self._max_chars + 1))
        if decoded is None or decoded[1] - self._at > self._max_chars:
            limit = f"the limit of {self._max_chars:,} characters"
            raise self.error(f"this object is longer than {limit}")

    def _decode(self, decoder: json.JSONDecoder) -> tuple[Any, int] | None:
        """Return the next value and its end, or None if more text is needed."""
        try:
            return decoder.raw_decode(self._text, self._at)
        except json.JSONDecodeError as error:
            is_cut = len(self._text) - error.pos <= _CUT_MAX_CHARS or "Unterminated" in error.msg
            if is_cut and self._has_more:
                return None
            raise
        except ValueError:
            if decoder is STRICT and self._has_more:  # the digits of a number may be cut off
                return None
            raise

    def _read(self, wanted_chars: int) -> None:
        parts = [self._text[self._at :]]
        size = self._unread_chars()
        self._text = ""
        self._at = 0
        while size < wanted_chars and self._has_more:
            block = next(self._blocks, None)
            self._has_more = block is not None
            parts.append(block or "")
            size += len(parts[-1])
        self._text = "".join(parts)

    def _unread_chars(self) -> int:
        return len(self._text) - self._at

    def _advance(self, end: int) -> None:
        self.line += self._text.count("\n", self._at, end)
        self._at = end
