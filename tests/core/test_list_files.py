"""Lists of values and ids are read from the files that people have."""

import gzip

import pytest

from awa.core.errors import ValidationError
from awa.core.files import File
from awa.core.list_files import read_ids, read_values

ORDERS = ["17", "007", "A-9"]


def file(content: str | bytes) -> File:
    data = content.encode() if isinstance(content, str) else content
    return File("orders.csv", "values_from", data=data)


@pytest.mark.parametrize(
    "content",
    [
        "17\n007\nA-9",
        "\n 17 \r\n\r\n007\r\n17.0\r\nA-9\r\n\x1a",
        "17, 007, A-9\n",
        "order_id\n17\n007\nA-9\n",
        "Order number\n17\n007\nA-9\n",
        '\ufeffOrder ID,name\r\n17,Ada\r\n007,"Bo, Jr."\r\nA-9,"two\nlines"\r\n,\r\n',
        "name;orderId;total\nAda;17;1,50\nBo;007;2,50\nCy;A-9;3,50\n",
        "Orders to cancel, 26 December 2026\n\nname\torder_id\nAda\t17\n\t007\nCy\tA-9\n",
        "Orders to cancel;;\n;;\n;Number;\n;17;\n;007;\n;A-9;\n",
        "name order_id\nAda 17\nBo  007\nCy A-9\n",
        "```text\n17\n007\nA-9\n```\n",
        "sep=^\nname^order_id\nAda^17\nBo^007\nCy^A-9\n",
        "name:order_id\nAda:17\nBo:007\nCy:A-9\n",
        'order_id\n17.00\n="007"\n"A-9"\n',
        "order_id,n\n17,1\norder_id,n\n007,2\nA-9,3\n",
        " order_id \n----------\n 17\n 007\n A-9\n(3 rows)\n\nTime: 0.412 ms\n",
        ' n | order_id | note\n---+----------+-----\n 1 | 17 | "a, b\n 2 | 007 |\n 3 | A-9 | x\n',
        "┌──────────┐\n│ order_id │\n├──────────┤\n│ 17 │\n│ 007 │\n│ A-9 │\n└──────────┘\n",
        "| order_id | n |\n| --- | --- |\n| 17 | 1 |\n| 007 | 2 |\n| A-9 | 3 |\n",
        "n|order_id\n1|17\n2|007\n3|A-9\n(3 rows)\n",
        '[17, "007", "A-9", null]',
        '{"args": {"order_id": 17}}\n{"args": {}}\n{"order_id": "007"}\n{"order_id": "A-9"}',
        "order_id\tn\r\n17\t1\r\n007\t2\r\nA-9\t3\r\n".encode("utf-16"),
        gzip.compress(b"17\n007\nA-9\n"),
    ],
)
def test_values_are_read_from_any_table(content: str | bytes) -> None:
    assert read_values(file(content), "order_id") == ORDERS


@pytest.mark.parametrize(
    ("content", "values"),
    [
        ("name\nSmith, Jo\nNg\n", ["Smith, Jo", "Ng"]),
        ("acme\nglobex inc\n", ["acme", "globex inc"]),
        ("A17\n18\n19\n", ["A17", "18", "19"]),
        ("name\n'=1+1\n1.10\n", ["=1+1", "1.10"]),
        ("Ada Lovelace", ["Ada Lovelace"]),
    ],
)
def test_no_value_is_lost_or_changed(content: str, values: list[str]) -> None:
    assert read_values(file(content), "customer.name") == values


@pytest.mark.parametrize(
    "content",
    [
        "1 2",
        "[1,2]",
        "\ufeffid\r\n1\r\n2\r\n\r\n",
        'job_id,state,before\r\n1,processed,"{""a"":1,""b"":2}"\r\n2,skipped,\r\n',
        "id,job_id\n8,1\n9,2\n",
        '{"job_id": 1, "state": "processed"}\n{"job_id": 2, "state": "skipped"}\n',
        '{"items": [{"id": 1}, {"id": 2}], "next_before_id": null}',
        "ID  KIND  RUN AT  TAGS\n 1  mail  07:00   a, b\n 2  mail  07:00\nMore: --before-id 2\n",
    ],
)
def test_ids_are_read_from_lists_and_reports(content: str) -> None:
    assert read_ids(file(content)) == [1, 2]


@pytest.mark.parametrize("column", ["Number", "number", "2"])
def test_an_ambiguous_column_has_to_be_chosen(column: str) -> None:
    content = "Customer,Number\n5,17\n6,18\n"
    with pytest.raises(ValidationError) as refused:
        read_values(file(content), "order_id")
    assert "--column: one of 'Customer', 'Number'" in refused.value.hint
    assert read_values(file(content), "order_id", column) == ["17", "18"]


def test_order_numbers_are_not_taken_for_job_ids() -> None:
    with pytest.raises(ValidationError, match="isn't named"):
        read_ids(file("order_id\n1\n2\n"))
    assert read_ids(file("order_id\n1\n2\n"), "order_id") == [1, 2]
    with pytest.raises(ValidationError, match=r"line 3 of orders\.csv: expected a job id"):
        read_ids(file("id\n1\nTotal\n"))


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("", "no values"),
        ("order_id\n", "no values"),
        ("order_id,name\n", "no values"),
        ("order_id,order_id\n1,2\n", "several columns"),
        ("1,234\n5,678\n", "2 columns"),
        ("name,order_id\nAda,1\nBo, Jr.,2\n", "line 3 .* more cells"),
        ("name,order_id\nBo, Jr.,2\n", "line 2 .* more cells"),
        ('order_id\n"1\n2\n', "not valid CSV"),
        ("order_id\n1\n4.00123E+11\n", "line 3 .* rounded"),
        ("order_id\n•••\n", "hidden"),
        ("[1, 2", "not valid JSON"),
        ("-[ RECORD 1 ]\norder_id | 1\n", "expanded"),
        (b"PK\x03\x04\x14\x00", "spreadsheet"),
        pytest.param("\n".join(map(str, range(100_001))), "more than 100,000", id="long"),
    ],
)
def test_doubtful_files_are_refused(content: str | bytes, problem: str) -> None:
    with pytest.raises(ValidationError, match=problem):
        read_values(file(content), "order_id")
