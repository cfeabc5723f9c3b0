"""Read the files that people give to Awa, however their tools have saved them.

A file may be a pipe, or `-` for standard input. Compression and encoding are recognised by the
first bytes, never by the name or the locale. Errors name the file and the line, but never repeat
its contents, which may be secret.
"""

import codecs
import gzip
import io
import os
import re
import sys
import tempfile
import zlib
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import IO, Any, Final, cast

from awa.core.errors import FieldProblem, ValidationError

STDIN: Final = "-"
BLOCK_BYTES: Final = 256 * 1024
MARK: Final = "\N{ZERO WIDTH NO-BREAK SPACE}"

_HEAD_BYTES: Final = 6
_UNDECODED: Final = re.compile(r"[\udc80-\udcff]")
_GZIP: Final = b"\x1f\x8b"
_ZIP: Final = b"PK\x03\x04"
# The mark of UTF-32-LE starts with the mark of UTF-16-LE.
_MARKED: Final = ("utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be", "utf-8")
_OTHER_FORMATS: Final = {
    _ZIP: "a zip archive or a spreadsheet",
    b"\xd0\xcf\x11\xe0": "an Office document",
    b"{\\rtf": "rich text (RTF)",
    b"BZh9": "compressed with bzip2",
    b"\xfd7zXZ": "compressed with xz",
    b"\x28\xb5\x2f\xfd": "compressed with zstd",
}


class File:
    """A file to read once. `field` is the option or variable that names it.

    `data` is the content of a file that was uploaded.
    """

    def __init__(
        self, path: str | Path, field: str, *, name: str | None = None, data: bytes | None = None
    ) -> None:
        self.path = str(path)
        self.field = field
        self._data = data
        self.name = name or ("standard input" if self.path == STDIN else self.path)
        self.is_windows_1252 = False
        self._errors = "strict"

    def text(self, max_chars: int) -> str:
        """Return the whole text. Raises ValidationError, and reads no further than the limit."""
        parts = []
        size = 0
        with closing(self.blocks()) as blocks:
            for block in blocks:
                parts.append(block)
                if (size := size + len(block)) > max_chars:
                    raise self.error(f"it is longer than the limit of {max_chars:,} characters")
        # Files that were joined with `cat` have a mark at the start of each.
        return "".join(parts).replace(f"\n{MARK}", "\n")

    def table_text(self, max_chars: int) -> str:
        """Return the text as `text` does, or else as Windows-1252, in which Excel saves CSV."""
        self._errors = "surrogateescape"
        text = self.text(max_chars)
        if not (undecoded := _UNDECODED.search(text)):
            return text
        self.is_windows_1252 = True
        try:
            return text.encode(errors=self._errors).decode("cp1252")
        except UnicodeDecodeError:
            line = text.count("\n", 0, undecoded.start()) + 1
            hint = "save the file as UTF-8"
            raise self.error("it is not UTF-8 text", line=line, hint=hint) from None

    def encoding_remarks(self, values: Iterable[str]) -> list[str]:
        """Return a remark if values from `table_text` depend on its guess at the encoding."""
        if not self.is_windows_1252 or all(map(str.isascii, values)):
            return []
        return ["The file isn't UTF-8, so it was read as Windows-1252. Check the accented values."]

    def zip_data(self, max_bytes: int) -> bytes | None:
        """Return the content if it is a zip archive, such as `.xlsx`. Raises ValidationError.

        The content is kept for the other methods, because a pipe can be read only once.
        """
        with self._errors_named(), self._open() as raw:
            self._data = b"".join(
                islice(iter(partial(raw.read, BLOCK_BYTES), b""), max_bytes // BLOCK_BYTES + 1)
            )
        if len(self._data) > max_bytes:
            raise self.error(f"it is longer than the limit of {max_bytes:,} bytes")
        return self._data if self._data.startswith(_ZIP) else None

    def blocks(self) -> Generator[str, None, None]:
        """Yield the text in parts, with "\\n" as the end of each line. Raises ValidationError."""
        with self._errors_named(), self._open() as raw:
            yield from self._decoded(_unpacked(raw))

    @contextmanager
    def _errors_named(self) -> Iterator[None]:
        try:
            yield
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise self.error(f"its gzip data is damaged or incomplete: {error}") from None
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            raise self.error(f"it cannot be read: {reason}") from None

    def error(
        self, problem: str, *, line: int | None = None, hint: str | None = None
    ) -> ValidationError:
        """Return an error that names the file."""
        message = f"{self._place(line)}: {problem}"
        return ValidationError(message, hint=hint, fields=(FieldProblem(self.field, message),))

    def option(self, name: str, value: str | int | None = None) -> str:
        """Return how a hint refers to an option for reading the file, such as "--column 3"."""
        return f"--{name}" if value is None else f"--{name} {value}"

    def blamed(self, error: ValidationError, line: int | None = None) -> ValidationError:
        """Return an error about a value of the file, with the name of the file."""
        message = f"{self._place(line)}: {error.message}"
        return ValidationError(message, hint=error.hint, fields=error.fields)

    def _place(self, line: int | None) -> str:
        return self.name if line is None else f"line {line} of {self.name}"

    @contextmanager
    def _open(self) -> Iterator[IO[bytes]]:
        if self._data is not None:
            yield io.BytesIO(self._data)
            return
        if self.path == STDIN and not sys.stdin:
            raise OSError("it is closed")
        # The shell doesn't expand the ~ of `@~/filter.json`.
        path = os.path.expanduser(self.path)  # noqa: PTH111 -- Path raises for an unknown user
        if sys.getfilesystemencoding() == "ascii":
            path = os.fsdecode(path.encode(errors="surrogateescape"))
        with nullcontext(sys.stdin.buffer) if self.path == STDIN else Path(path).open("rb") as raw:
            yield raw

    def _decoded(self, data: IO[bytes]) -> Iterator[str]:
        head = data.read(_HEAD_BYTES)
        for start, description in _OTHER_FORMATS.items():
            if head.startswith(start):
                raise self.error(f"it is {description}", hint="save it as plain text, or use gzip")
        encoding = _encoding(head)
        errors = self._errors if encoding == "utf-8" else "strict"
        decoder = io.IncrementalNewlineDecoder(codecs.getincrementaldecoder(encoding)(errors), True)
        rest = iter(partial(data.read, BLOCK_BYTES), b"")
        line = 1
        hint = "save the file as UTF-8"
        for block in chain([head.removeprefix(MARK.encode(encoding))], rest, [None]):
            try:
                text = decoder.decode(block or b"", final=block is None)
            except UnicodeDecodeError as error:
                line += error.object[: error.start].decode(encoding).count("\n")
                problem = f"it is not {encoding.upper()} text"
                raise self.error(problem, line=line, hint=hint) from None
            if "\0" in text:
                line += text.count("\n", 0, text.index("\0"))
                problem = "it has a NUL character, so it is binary or mixes two encodings"
                raise self.error(problem, line=line, hint=hint)
            line += text.count("\n")
            yield text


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


def decode(data: bytes) -> str:
    """Return the text of a file that was sent as a request. Raises UnicodeDecodeError."""
    return data.decode(_encoding(data[:_HEAD_BYTES])).removeprefix(MARK)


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


def _encoding(head: bytes) -> str:
    """Detect the encoding from the byte order mark, or assume that the first character is ASCII."""
    for encoding in _MARKED:
        if head.startswith(MARK.encode(encoding)):
            return encoding
    match tuple(head[:4]):
        case (0, 0, 0, first) if first:
            return "utf-32-be"
        case (first, 0, 0, 0) if first:
            return "utf-32-le"
        case (0, first, *_) if first:
            return "utf-16-be"
        case (first, 0, *_) if first:
            return "utf-16-le"
    return "utf-8"


def _unpacked(raw: IO[bytes]) -> IO[bytes]:
    head = raw.read(len(_GZIP))
    stream = cast("IO[bytes]", _Rewound(head, raw))
    return cast("IO[bytes]", gzip.GzipFile(fileobj=stream, mode="rb")) if head == _GZIP else stream


class _Rewound:
    """A stream with its first bytes put back, because a pipe can't seek."""

    def __init__(self, head: bytes, rest: IO[bytes]) -> None:
        self._head = head
        self._rest = rest

    def read(self, size: int) -> bytes:
        head = self._head[:size]
        self._head = self._head[size:]
        return head + self._rest.read(size - len(head))
