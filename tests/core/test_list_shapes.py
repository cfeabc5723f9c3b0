"""Lists as programs print them and people paste them: the right values, or a refusal."""

import io
from datetime import date, datetime
from zipfile import ZIP_DEFLATED, ZipFile

import openpyxl
import pytest
from openpyxl.styles import Font

from awa.core.lists import workbooks
from awa.core.lists.list_files import ListReader
from tests.core.list_files import file, read, refusal, workbook

ORDERS = ["2001", "2017", "2250"]
NAMES = ["cus_a1", "O'Neil, Jo", "cus_c3"]


@pytest.mark.parametrize(
    "content",
    [
        "(2001, 2017, 2250)",
        "(2001,\n2017,\n2250);\n",
        "WHERE o.order_id IN (2001,2017,NULL,2250)",
        "in (\n  '2001',\n  '2017',\n  '2250'\n)",
        "{2001,2017,2250}",
        "ARRAY[2001,2017,2250]::bigint[]",
        "order_id = ANY (ARRAY[2001, 2017, 2250])",
        "VALUES (2001), (2017), (2250)",
        "ids = [2001, None, 2017, 2250,]",
        "[(2001,), (2017,), (2250,)]",
        "(2001,)\n(2017,)\n(2250,)\n",
        "[[2001], [2017], [2250]]",
        "[2001 2017\n 2250]",
        "array([2001., 2017., nan, 2250.], dtype=float32)",
        "Index([2001, 2017, 2250], dtype='int64', name='order_id')",
        "[np.int64(2001), Decimal('2017'), 2250]",
        "[{'order_id': 2001, 'tags': ['a']}, {'order_id': 2017}, {'order_id': 2250}]",
        "[('name', 'order_id'), ('Ada', 2001), ('Bo', 2017), ('Cy', 2250)]",
        '{"orderId": [2001, 2017, 2250], "items": [{"order_id": 1}]}',
        (
            '{"order_id": 2001, "items": [{"order_id": 1}]}\n{"items": [{"order_id": 2}]}\n'
            '{"order_id": 2017}{"order_id": 2250}'
        ),
        '{"data": [{"order_id": 2001}, {"order_id": 2017}, {"order_id": 2250}], "errors": []}',
        '{"order_id": {"0": 2001, "1": 2017, "2": 2250}, "n": {"0": 1}}',
        "[2001, 2017]\n[2250]\n",
        "2001\nnull\n2017\nNULL\n#N/A\n\\N\n2250\n",
        "n,order_id\n1,2001\n2,NULL\n3,2017\n4,2250\n",
        "```2001\n2017\n2250```",
        "```2001\n2017\n2250\n```",
        "```json\n[2001, 2017, 2250]\n```",
        "`2001`, `2017`, `2250`",
        "Year;2026\nRows;3\n\nname;order_id\na;2001\nb;2017\nc;2250\n",
        "name\torder_id\nAda\t2001\nBo Ek\nCy\t2017\nDi\t2250\n",
        "- 2001\n- 2017\n- 2250\n",
        "2001\u200b\n\u202a2017\u202c\n2250\xa0\n",
        (
            "n  order_id email\n-- -------- -----\n 1     2001 a b\n 2     2017\n 3     2250 c\n\n"
            "(3 rows affected)\n"
        ),
        (
            "-[ RECORD 1 ]--\nat       | 10:00\norder_id | 2001\n-[ RECORD 2 ]--\nat       |\n"
            "order_id | 2017\n-[ RECORD 3 ]--\nat       |\norder_id | 2250\n"
        ),
        "".join(f"***** {n}. row *****\n    note: a|b\norder_id: {n}\n" for n in ORDERS)
        + "3 rows in set (0.00 sec)\n",
        "   order_id  name\n0      2001   Ada\n1      2017    Bo\n2      2250    Cy\n",
        "order_id,name\n2001,Count Basie\n2017,Robin Page\n2250,Total Fitness\n",
        "name,order_id,mail\nAda,2001,a@b\nTotal,2017,info@total\nSum Ting,2250,c@d\n",
        "order_id,note\n2001,order_id\n2017,average\n\n2250,\n",
        'order_id,note\n2001,"a\nb"\n2017,\n2250,c\n\n,Exported by Ada\n',
    ],
)
def test_a_list_with_one_reading_is_read(content: str) -> None:
    assert read(content) == ORDERS


@pytest.mark.parametrize(
    "content",
    [
        repr(NAMES),
        repr(tuple(NAMES)),
        "'cus_a1',\n'O''Neil, Jo',\n'cus_c3'\n",
        "'cus_a1'\n'O''Neil, Jo'\n'cus_c3'\n",
        "(N'cus_a1', N'O''Neil, Jo', 'cus_c3'::text)",
        '{cus_a1,"O\'Neil, Jo",cus_c3}',
    ],
)
def test_quotation_marks_are_no_part_of_a_value(content: str) -> None:
    assert read(content) == NAMES


@pytest.mark.parametrize(
    "values",
    [["{1f0c}", "{2a0d}"], ["(555) 123", "(555) 124"], ["[eu] acme", "f(x)"], ["- 5", "6"]],
)
def test_brackets_around_single_values_stay(values: list[str]) -> None:
    assert read("\n".join(values)) == values


def test_empty_lines_between_all_values_set_none_apart() -> None:
    assert read("acme\n\nglobex inc\n\ninitech\n") == ["acme", "globex inc", "initech"]


def test_json_has_booleans_and_the_text_null() -> None:
    assert read('[true, "null", null, false]') == ["true", "null", "false"]


def test_empty_cells_are_counted() -> None:
    reading = ListReader(file("order_id\n1\nNULL\n#N/A\nnull\n"), "order_id").read()
    assert "skipped empty cells in lines 3, 4, 5" in reading.sentence


@pytest.mark.parametrize(
    "content",
    [
        "order_id,n\n11,a\n12,b\n\norder_id,n\n7,c\n",
        "order_id,n\n11,a\nDo NOT cancel\norder_id,n\n7,c\n",
        "order_id,n\n11,a\n12,b\nDo NOT cancel,\n7,c\n",
        pytest.param("order_id,n\n" + "acme,a\n" * 20 + "n,order_id\nc,7\n", id="swapped"),
        "n,order_id\na,11\nb,12\n\nKeep,\nc,7\n",
        "n,order_id\na,11\nb,12\nKeep:\nc,7\n",
        "n,order_id\na,11\n\nKeep,\n\nc,7\n",
        "Order number\n11\n12\n\nKeep these 2\n7\n",
        "Cancel:\n- 11\n- 12\n\nKeep:\n- 7\n",
        "order_id\n11\nKeep\norder_id\n7\n",
        "order_id\nacme\nkeep\norder_id\nglobex\n",
        "a@b.org\nc@d.org\n\nDo NOT cancel\ne@f.org\n",
        "a@b.org\nc@d.org\nKeep:\ne@f.org\n",
        "A11\nA12\nDo NOT cancel\nA7\n",
        "11\n12\n\nKeep these 2\n7\n8\n",
        "Order,n\n11,a\n12,b\n\nKeep\norder_id,n\n7,c\n",
        " order_id\n---------\n 11\n(1 row)\n\n order_id\n---------\n 7\n(1 row)\n",
        "| order_id |\n|--|\n| 11 |\n\n## Keep\n| order |\n|--|\n| 7 |\n",
    ],
)
def test_a_second_table_is_refused(content: str) -> None:
    assert "another table" in refusal(content)


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("(1,001, 1,017)", "one number or two"),
        ("[1,250\n12,500]", "one number or two"),
        ("[2001 2002 ... 2999]", "left out"),
        (
            "    order_id\n0       2001\n..       ...\n99      2100\n\n[100 rows x 1 columns]",
            "left out",
        ),
        ("[(2001, 7), (2017, 8)]", "--column"),
        ("[(2001, 7)]", "--column"),
        ("(2001, 2017, 2250)\n(7, 8)", "--column"),
        ("name,order_id\nTotal,2\nAda,2001\nBo,2017\n", "--totals"),
        ("name,order_id\nAda,2001\nBo,2017\nAverage,2009\n", "--totals"),
        ("[2001, 7]\n[2017, 8]\n", "--column"),
        ("order_id NOT IN (2001, 2017)", "--column"),
        ('{"cancel": [{"order_id": 1}], "keep": [{"order_id": 2}]}', "2 of its lists"),
        ("order_id,name\n2001,Ada\n2017,Bo\n2,Total orders\n", "--totals"),
        pytest.param("order_id,n\n1" + "," * 200_001, "200,000 cells", id="wide"),
    ],
)
def test_a_list_with_two_readings_or_a_gap_is_refused(content: str, problem: str) -> None:
    assert problem in refusal(content)


def test_a_path_chooses_among_the_lists_of_a_document() -> None:
    assert read('{"id": 9, "items": [{"id": 1}, {"id": 2}]}', column="items.id") == ["1", "2"]


def test_an_id_with_punctuation_is_shown_and_can_be_accepted() -> None:
    content = 'id\n"1,001"\n(17)\n'
    assert "'1,001' is not a job id, but would be 1001" in refusal(content, None)
    assert read(content, None, near_matches="accept") == ["1001", "17"]
    assert "expected a job id" in refusal('id\n"17, 18"\n', None, near_matches="accept")


def with_part(data: bytes, name: str, old: bytes, new: bytes) -> bytes:
    changed = io.BytesIO()
    with ZipFile(io.BytesIO(data)) as source, ZipFile(changed, "w", ZIP_DEFLATED) as target:
        assert old in source.read(name)
        for part in source.namelist():
            content = source.read(part)
            target.writestr(part, content.replace(old, new) if part == name else content)
    return changed.getvalue()


def test_only_the_chosen_column_of_a_spreadsheet_is_judged() -> None:
    book, saved = openpyxl.Workbook(), io.BytesIO()
    for row in ["order_id", "price", "tax"], [11, 20, "=B2/5"], ["#N/A", 5, 1], [12, 30, 6]:
        book.active.append(row)
    book.active["B2"].font = Font(strike=True)
    book.save(saved)
    assert read(saved.getvalue()) == ["11", "12"]
    assert "line 2 of orders.xlsx: it is struck through" in refusal(saved.getvalue(), "price")
    assert "line 2 of orders.xlsx: it has a formula without" in refusal(saved.getvalue(), "tax")


def test_a_formula_gives_its_stored_result() -> None:
    data, sheet = workbook(May=[["order_id"], [11], ["=A2+1"]]), "xl/worksheets/sheet2.xml"
    empty = next(
        tag
        for tag in (b"<v />", b"<v/>", b"<v></v>")
        if tag in ZipFile(io.BytesIO(data)).read(sheet)
    )
    assert read(with_part(data, sheet, empty, b"<v>12</v>")) == ["11", "12"]
    assert read(with_part(data, sheet, b'<c r="A3"', b'<c t="str" r="A3"')) == ["11"]
    assert "without a stored result" in refusal(with_part(data, sheet, empty, b"<v>0</v>"))


def test_dates_and_booleans_are_read_as_json_has_them() -> None:
    rows = [["order_id"], [date(2026, 12, 1)], [datetime(2026, 12, 2, 10, 30)], [True]]  # noqa: DTZ001
    assert read(workbook(May=rows)) == ["2026-12-01", "2026-12-02 10:30:00", "true"]


@pytest.mark.parametrize(
    ("part", "end", "tag"),
    [("xl/worksheets/sheet2.xml", b"</row>", b"<c/>"), ("xl/styles.xml", b"</cellXfs>", b"<xf/>")],
)
def test_a_huge_row_is_refused_before_it_is_parsed(part: str, end: bytes, tag: bytes) -> None:
    data = with_part(workbook(May=[[1]]), part, end, tag * 2 * workbooks.ROW_MAX_TAGS + end)
    assert "too large" in refusal(data)
