"""No cell of a CSV file is a formula, and lists read the original values from it."""

import codecs
import csv
import io
import json
from itertools import product

import pytest

from awa.core.formats.files import File
from awa.core.formats.tables import CSV
from awa.core.lists.list_files import ListReader

TEXTS = [
    f"{before}{padding}{start}1+{number}"
    for number, (before, padding, start) in enumerate(
        product(["", "ü;", "x,", "x\t", "x|", ";;"], ["", '"', "'", "''", '" '], "=+-@")
    )
]


def table(rows: list[dict[str, object]]) -> bytes:
    return CSV.head(list(rows[0])) + CSV.rows(rows, list(rows[0]))


@pytest.mark.parametrize("separator", ",;\t|")
def test_no_cell_is_a_formula_with_any_separator(separator: str) -> None:
    for text in [*TEXTS, "x\r=1", "x\n=1", "x; =1", "x;\t=1", " =1"]:
        data = table([{"id": 1, text: text, "args": {text: [text, -1]}}])
        lines = io.StringIO(data.decode("utf-8-sig"), newline="")
        for row in csv.reader(lines, delimiter=separator):
            assert not [cell for cell in row if cell.strip().startswith(tuple("=+-@"))], text


def test_only_the_start_of_a_file_has_a_byte_order_mark() -> None:
    assert table([{"name": "Müller"}]) == codecs.BOM_UTF8 + "name\r\nMüller\r\n".encode()


def test_json_cells_keep_their_values() -> None:
    args = {"texts": TEXTS, "numbers": [1, -2], "a;=b": "\\;=1"}
    (row,) = csv.DictReader(io.StringIO(table([{"args": args}]).decode("utf-8-sig")))
    assert json.loads(row["args"]) == args


@pytest.mark.parametrize("shape", ["column", "report", "export", "json"])
def test_a_list_has_the_values_that_were_written(shape: str) -> None:
    data = {
        "column": table([{"name": text} for text in TEXTS]),
        "report": table([{"name": text, "reason": "no_job"} for text in TEXTS]),
        "export": table([{"id": 1, "args": {"name": text}} for text in TEXTS]),
        "json": json.dumps(TEXTS).encode(),
    }[shape]
    assert list(ListReader(File("", "file", data=data), "name").read().values) == TEXTS
