"""Build files with lists of values, and read them."""

import io

import openpyxl
import pytest

from awa.core.errors import ValidationError
from awa.core.formats.files import File
from awa.core.lists.list_files import ListReader


def file(content: str | bytes) -> File:
    data = content.encode() if isinstance(content, str) else content
    name = {b"PK": "orders.xlsx", b"\x1f\x8b": "orders.csv.gz"}.get(data[:2], "orders.csv")
    return File(name, "values_from", data=data)


def read(content: str | bytes, path: str | None = "order_id", **options: str) -> list[str]:
    return list(ListReader(file(content), path, **options).read().values)


def refusal(content: str | bytes, path: str | None = "order_id", **options: str) -> str:
    with pytest.raises(ValidationError) as refused:
        read(content, path, **options)
    return f"{refused.value.message}; {refused.value.hint}"


def workbook(hidden_row: int | None = None, **sheets: list[list[object]]) -> bytes:
    book, saved = openpyxl.Workbook(), io.BytesIO()
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
        if hidden_row:
            sheet.row_dimensions[hidden_row].hidden = True
    book.save(saved)
    return saved.getvalue()
