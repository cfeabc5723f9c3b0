"""Read the sheets of an `.xlsx` file as rows of text. Needs the extra `xlsx`."""

import io
import re
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime, time
from functools import partial
from importlib import import_module
from itertools import repeat
from typing import IO, Any, Final
from zipfile import ZipFile

from awa.core.errors import ValidationError, install_hint
from awa.core.formats.files import File
from awa.core.lists.cells import Row, UnusableCell
from awa.core.query.listed import key_of

SUFFIXES: Final = (".xlsx", ".xlsm", ".xltx", ".xltm")
SHEET_MAX_CELLS: Final = 10_000_000
# The library holds a whole row in memory, and every part of the file that has no rows.
ROW_MAX_TAGS: Final = 500_000
TAG_MIN_BYTES: Final = 10  # on average, in a workbook of the largest size
BLOCK_BYTES: Final = 256 * 1024
EXACT_MAX: Final = 10**15  # a spreadsheet keeps 15 digits

_HIDDEN_ROW: Final = re.compile(rb"""<(?:\w+:)?row\s[^<>]*?hidden=["'](?:1|true)""")
_ROW_OR_STRING: Final = re.compile(rb"<(?:\w+:)?(?:row|si)[\s>/]")
_FORMULA: Final = re.compile(rb"<(?:\w+:)?f[\s>/]")
_NEVER_CALCULATED: Final = re.compile(rb"""fullCalcOnLoad=["'](?:1|true)""")
_STRUCK: Final = (
    "it is struck through, so it may not belong in the list; delete the row, or clear its format"
)
_NO_RESULT: Final = (
    "it has a formula without a stored result; open the file in a spreadsheet program, and save it"
)


class _Archive(ZipFile):
    """A spreadsheet whose parts are measured before the library parses them."""

    def __init__(self, file: File, data: bytes, max_bytes: int) -> None:
        super().__init__(io.BytesIO(data))
        self._file = file
        self._measured = set[str]()
        self._tags_left = max_bytes // TAG_MIN_BYTES
        if sum(part.file_size for part in self.infolist()) > max_bytes:
            limit = f"{max_bytes // 2**20} MiB"
            raise file.error(f"it is larger than {limit} when unpacked", hint="save it as CSV")

    def open(self, name: Any, *args: Any, **options: Any) -> IO[bytes]:
        """Return a part. Raises ValidationError if it has too many cells."""
        if name not in self._measured:
            with super().open(name) as part:
                self._measure(part)
            self._measured.add(name)
        return super().open(name, *args, **options)

    def read(self, name: Any, pwd: bytes | None = None) -> bytes:
        """Return a part that the library parses whole. Raises ValidationError if it's too large."""
        if (xml := super().read(name, pwd)).count(b"<") > ROW_MAX_TAGS:
            raise self._too_large()
        return xml

    def _too_large(self) -> ValidationError:
        problem = "a row, a sheet or the list of its formats is too large"
        return self._file.error(problem, hint="save it as CSV")

    def _measure(self, part: IO[bytes]) -> None:
        cells = tags = 0
        for block in iter(partial(part.read, BLOCK_BYTES), b""):
            cells += sum(map(block.count, (b"<c ", b"<c>", b"<c/", b"<row", b"<si")))
            tags = 0 if _ROW_OR_STRING.search(block) else tags + block.count(b"<")
            self._tags_left -= block.count(b"<") - block.count(b"</")
            if tags > ROW_MAX_TAGS or self._tags_left < 0:
                raise self._too_large()
            _check_size(self._file, cells)


def sheets(file: File, max_bytes: int) -> dict[str, Callable[[], Iterator[Row]]]:
    """Return a function for the rows of each visible sheet. Both raise ValidationError."""
    try:
        import_module("openpyxl")
    except ModuleNotFoundError:
        hint = f"save it as CSV, or {install_hint('xlsx')}"
        raise file.error("reading a spreadsheet needs the extra xlsx", hint=hint) from None
    data = file.data(max_bytes)
    with _as_errors_of(file):
        archive = _Archive(file, data, max_bytes)
        book = _book(data, archive, has_results=True)
        visible = [sheet for sheet in book.worksheets if sheet.sheet_state == "visible"]
    return {sheet.title: partial(_rows, file, data, archive, sheet) for sheet in visible}


def _book(data: bytes, archive: ZipFile, *, has_results: bool) -> Any:
    """Return the workbook, whose cells have either the results of formulas or their text."""
    from openpyxl.reader.excel import ExcelReader

    reader = ExcelReader(io.BytesIO(data), read_only=True, data_only=has_results)
    reader.archive = archive
    with warnings.catch_warnings(action="ignore", category=UserWarning):
        reader.read()
    return reader.wb


def _rows(file: File, data: bytes, archive: ZipFile, sheet: Any) -> Iterator[Row]:
    with _as_errors_of(file):
        with archive.open(sheet._worksheet_path) as part:
            xml = part.read()
        if _HIDDEN_ROW.search(xml):
            problem = f"the hidden rows of the sheet {sheet.title!r} may not belong in the list"
            raise file.error(problem, hint="show all rows, or copy the visible ones to a new file")
        formulas: Iterator[Any] = repeat(())
        no_results: tuple[object, ...] = (None,)
        if _FORMULA.search(xml):
            formulas = _cells(_book(data, archive, has_results=False)[sheet.title])
            parts = filter(lambda name: name.endswith("workbook.xml"), archive.namelist())
            if any(_NEVER_CALCULATED.search(archive.read(name)) for name in parts):
                no_results = (None, 0)  # XlsxWriter stores 0 in place of a result
        cells = 0
        for line, (row, written) in enumerate(zip(_cells(sheet), formulas, strict=False), 1):
            _check_size(file, cells := cells + len(row) + 1)
            texts = list(map(_text, row))
            for at, (cell, source) in enumerate(zip(row, written, strict=False)):
                # A result that is an empty text has the type of a text.
                if source.data_type == "f" and cell.data_type == "n" and cell.value in no_results:
                    texts[at] = UnusableCell.of("=", _NO_RESULT)
            if texts:
                yield line, texts


def _cells(sheet: Any) -> Iterator[Any]:
    sheet.reset_dimensions()  # some programs write a wrong size, which would cut off rows
    rows: Iterable[Any] = sheet.iter_rows()
    return iter(rows)


def _check_size(file: File, cells: int) -> None:
    if cells > SHEET_MAX_CELLS:
        raise file.error(f"it has over {SHEET_MAX_CELLS:,} cells", hint="save it as CSV")


def _text(cell: Any) -> str:
    """Return a cell as text. Of its format, only leading zeros and a time of day count."""
    if (value := cell.value) is None:
        return ""
    if isinstance(value, bool):
        text = str(value).lower()
    elif (
        isinstance(value, datetime)
        and value.time() == time()
        and "h" not in cell.number_format.lower()
    ):
        text = value.date().isoformat()
    elif not isinstance(value, int | float):
        text = str(value)
    elif abs(value) >= EXACT_MAX:
        text = f"{value:E}"  # which a list refuses as rounded
    else:
        text = key_of(value).zfill(0 if cell.number_format.strip("0") else len(cell.number_format))
    return UnusableCell.of(text, _STRUCK) if cell.font.strike else text


@contextmanager
def _as_errors_of(file: File) -> Iterator[None]:
    try:
        yield
    except ValidationError:
        raise
    except Exception as error:  # openpyxl has no base class for the errors of a damaged file
        problem = f"it is not a valid .xlsx spreadsheet ({type(error).__name__})"
        raise file.error(
            problem, hint="save it as .xlsx again, or name it .csv if it is text"
        ) from error
