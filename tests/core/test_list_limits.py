"""A small upload that unpacks to a large list is refused before its items fill the memory."""

import gzip
import io
import zipfile

import pytest

from awa.core.errors import ValidationError
from awa.core.lists import workbooks
from awa.core.lists.cells import Limits
from awa.core.lists.list_files import ListReader
from tests.core.list_files import file, read, refusal, workbook

SMALL = Limits(text_chars=9000, row_chars=100, lines=200, json_items=300, workbook_bytes=2**20)


def read_small(data: bytes) -> list[str]:
    return list(ListReader(file(data), limits=SMALL).read().values)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("id\n" + "," * 9000, "9,000 characters when unpacked"),
        ("id\n" + "1 " * 100, "a row has more than 100 characters"),
        ('id\n"' + "1\n" * 100 + '"', "a row has more than 100 characters"),
        ("- 1\n" * 201, "200 lines"),
        ("[" + "[]," * 100 + "1]", "300 items"),
        ("[1]" + " 1" * 200, "200 items"),
        ("[" + "1," * 200 + "1]", "200 items"),
        ('{"a": [' + "1," * 100 + '1], "b": [' + "1," * 100 + "1]}", "200 items"),
        ('{"id": [' + "1," * 200 + "1]}", "200 items"),
    ],
    ids=["text", "line", "row", "lines", "items", "documents", "array", "envelope", "repeats"],
)
def test_limits_apply_to_the_unpacked_text(text: str, problem: str) -> None:
    with pytest.raises(ValidationError, match=problem):
        read_small(gzip.compress(text.encode()))


def test_command_refuses_millions_of_items_without_parsing_them(awa, tmp_path):
    path = tmp_path / "large.json.gz"
    path.write_bytes(gzip.compress(b'{"kind": "a", "args": [' + b"{}," * 4_000_000, 1))
    for words in (
        ("bulk", "cancel", "kind:mail", "--preview", "--ids-from", str(path)),
        ("enqueue", "--kind", "mail", "--args", f"@{path}"),
        ("enqueue", "--file", str(path)),
    ):
        ran = awa(*words)
        assert (ran.code, "more than 10,485,760 items" in " ".join(ran.err.split())) == (2, True)


def test_lists_within_the_limits_are_read() -> None:
    ids = list(map(str, range(1, 201)))
    assert read_small("\n".join(ids).encode()) == read_small(f"[{','.join(ids)}]".encode()) == ids


@pytest.mark.parametrize(
    ("end", "filling", "problem"),
    [
        (b"</sheetData>", b" " * 2**20, "larger than 1 MiB when unpacked"),
        (b"</sheetData>", b"<a/><row/>" * 30_000, "too large"),
        (b"</fonts>", b"<font/><!--<row -->" * 1000, "too large"),
    ],
    ids=["size", "tags", "formats"],
)
def test_limits_apply_to_the_unpacked_workbook(
    end: bytes, filling: bytes, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(workbooks, "ROW_MAX_TAGS", 1000)
    saved = io.BytesIO()
    with (
        zipfile.ZipFile(io.BytesIO(workbook(May=[[1]], June=[[2]]))) as plain,
        zipfile.ZipFile(saved, "w", zipfile.ZIP_DEFLATED) as filled,
    ):
        for name in plain.namelist():
            filled.writestr(name, plain.read(name).replace(end, filling + end))
    with pytest.raises(ValidationError, match=problem):
        read_small(saved.getvalue())


def test_errors_name_the_line_of_the_mistake() -> None:
    assert "line 3 of orders.csv: it is not UTF-8" in refusal(b"17\n18\n\xe9\n")
    assert "line 3 of orders.csv: it is not valid JSON, because" in refusal('[\n{"a": 1},\n{"a":')


def test_rich_text_is_not_taken_for_a_list() -> None:
    assert "rich text" in refusal("{\\rtf1\\ansi\n17\\\n18}")
    assert read("17\n18") == ["17", "18"]
