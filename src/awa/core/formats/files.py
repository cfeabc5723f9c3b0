"""Read the files that people give to Awa.

A file is UTF-8, with or without a byte order mark, and is unpacked if its name ends in `.gz`. It
may be a pipe, or `-` for standard input. Errors name the file, but never repeat its contents, which
may be secret.
"""

import gzip
import io
import os
import re
import sys
import tempfile
import zlib
from collections.abc import Collection, Generator, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any, Final, cast

from awa.core.errors import FieldProblem, ValidationError
from awa.core.json import items_in

STDIN: Final = "-"
PART_MAX_CHARS: Final = 256 * 1024
MARK: Final = "\N{ZERO WIDTH NO-BREAK SPACE}"

# The bytes that aren't UTF-8. UTF-16 without a mark is valid UTF-8, with a NUL beside each letter.
_NOT_TEXT: Final = re.compile("[\0\udc80-\udcff]")
_HOW_TO_SAVE: Final = (
    'save it as UTF-8 ("CSV UTF-8" in Excel, "-Encoding utf8" in PowerShell); '
    "if it is compressed or a workbook, pass it as a file named .gz or .xlsx"
)


class File:
    """A file to read once. `field` is the option or variable that names it.

    `data` is the content of a file that was uploaded.
    """

    size_hint: str | None = None

    def __init__(
        self, path: str | Path, field: str, *, name: str | None = None, data: bytes | None = None
    ) -> None:
        self.path = str(path)
        self.field = field
        self._data = data
        self.name = name or ("standard input" if self.path == STDIN else self.path)
        self.chars_read = 0

    def is_named(self, *suffixes: str) -> bool:
        """Return whether the file's name ends in one of the suffixes, in any case."""
        return self.path.lower().endswith(suffixes)

    def text(self, max_chars: int) -> str:
        """Return the whole text. Raises ValidationError, and reads no further than the limit."""
        with self._text() as stream:
            text = self._checked(stream.read(max_chars + 1), 1)
        if len(text) > max_chars:
            raise self._too_long(f"{max_chars:,} characters")
        # Files that were joined with `cat` have a mark at the start of each.
        return text.replace(f"\n{MARK}", "\n")

    def lines(self) -> Generator[tuple[int, str]]:
        """Yield each line with its number, and a long one in parts. Raises ValidationError."""
        line = 1
        with self._text() as stream:
            while text := stream.readline(PART_MAX_CHARS):
                self.chars_read += len(text)
                yield line, self._checked(text, line)
                line += text[-1] == "\n"

    def data(self, max_bytes: int) -> bytes:
        """Return the content of a binary file. Raises ValidationError."""
        with self._open() as raw:
            if len(data := raw.read(max_bytes + 1)) > max_bytes:
                raise self._too_long(f"{max_bytes:,} bytes")
        return data

    def error(
        self, problem: str, *, line: int | None = None, hint: str | None = None
    ) -> ValidationError:
        """Return an error that names the file."""
        message = f"{self._place(line)}: {problem}"
        return ValidationError(message, hint=hint, fields=(FieldProblem(self.field, message),))

    def check_items(self, text: str, max_items: int, line: int | None = None) -> None:
        """Raise ValidationError if parsing JSON from this file could take too much memory."""
        if items_in(text) > max_items:
            problem = f"it has more than {max_items:,} items of JSON"
            raise self.error(problem, line=line, hint=self.size_hint)

    def option(self, name: str, value: str | int | None = None) -> str:
        """Return how a hint refers to an option for reading the file, such as "--column 3"."""
        return f"--{name}" if value is None else f"--{name} {value}"

    def blamed(self, error: ValidationError, line: int | None = None) -> ValidationError:
        """Return an error about a value of the file, with the name of the file."""
        message = f"{self._place(line)}: {error.message}"
        return ValidationError(message, hint=error.hint, fields=error.fields)

    def _place(self, line: int | None) -> str:
        return self.name if line is None else f"line {line} of {self.name}"

    def _too_long(self, limit: str) -> ValidationError:
        when = " when unpacked" if self.is_named(".gz") else ""
        return self.error(f"it is longer than the limit of {limit}{when}", hint=self.size_hint)

    def _checked(self, text: str, line: int) -> str:
        if ("\0" in text or not text.isascii()) and (found := _NOT_TEXT.search(text)):
            line += text.count("\n", 0, found.start())
            raise self.error("it is not UTF-8 text", line=line, hint=_HOW_TO_SAVE)
        return text

    @contextmanager
    def _text(self) -> Iterator[IO[str]]:
        with self._open() as raw:
            stream = io.TextIOWrapper(raw, "utf-8-sig", errors="surrogateescape")
            try:
                yield stream
            finally:
                stream.detach()  # or it would close standard input

    @contextmanager
    def _open(self) -> Iterator[IO[bytes]]:
        try:
            with ExitStack() as opened:
                raw = self._packed(opened)
                if self.is_named(".gz"):
                    raw = cast("IO[bytes]", opened.enter_context(gzip.open(raw)))
                yield raw
        except EOFError, zlib.error, gzip.BadGzipFile:
            hint = "copy or download it again; if it was never compressed, remove the .gz"
            raise self.error("its gzip data is damaged or incomplete", hint=hint) from None
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            raise self.error(f"it cannot be read: {reason}") from None

    def _packed(self, opened: ExitStack) -> IO[bytes]:
        if self._data is not None:
            return io.BytesIO(self._data)
        if self.path == STDIN:
            if not sys.stdin:
                raise OSError("it is closed")
            return sys.stdin.buffer
        # The shell doesn't expand the ~ of `@~/filter.json`.
        path = os.path.expanduser(self.path)  # noqa: PTH111 -- Path raises for an unknown user
        if sys.getfilesystemencoding() == "ascii":
            path = os.fsdecode(path.encode(errors="surrogateescape"))
        return opened.enter_context(Path(path).open("rb"))


@contextmanager
def written(path: str, field: str) -> Iterator[IO[bytes]]:
    """Yield a file that gets its name only after the block has succeeded. Raises ValidationError.

    Only its owner can read it, because it may contain secrets. A pipe or device is written as is.
    """
    target = Path(os.path.expanduser(path))  # noqa: PTH111 -- as in `File`
    try:
        if target.exists() and not target.is_file():
            with target.open("wb") as stream:
                yield stream
            return
        target = target.resolve()
        handle, partial_name = tempfile.mkstemp(".partial", f"{target.name}.", target.parent)
        try:
            with os.fdopen(handle, "wb") as stream:
                yield stream
            Path(partial_name).replace(target)
        finally:
            Path(partial_name).unlink(missing_ok=True)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise File(path, field, name=path).error(f"it cannot be written: {reason}") from None


def with_known_names(fields: Mapping[str, Any], valid_names: Collection[str]) -> dict[str, Any]:
    """Spell the keys as in `valid_names`: `max_attempts` for `MAX_ATTEMPTS` or `maxAttempts`.

    Other keys stay as they are. Raises ValidationError if two keys mean the same.
    """
    if all(map(valid_names.__contains__, fields)):
        return dict(fields)
    names = {letters(name): name for name in valid_names}
    typed: dict[str, str] = {}
    for key in fields:
        name = names.get(letters(key), key)
        if typed.setdefault(name, key) != key:
            message = f"duplicate key {name!r}, written as {typed[name]!r} and as {key!r}"
            raise ValidationError(message, fields=(FieldProblem(name, message),))
    return {name: fields[key] for name, key in typed.items()}


def letters(name: str) -> str:
    """Return a name in lower case and without separators: `orderid` for `Order ID`."""
    return "".join(name.lower().replace("_", " ").replace("-", " ").split())
