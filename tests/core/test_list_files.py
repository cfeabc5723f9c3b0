"""Lists of values and ids are read from the files that people have."""

import gzip
import sys

import pytest

from awa.core.errors import ValidationError
from awa.core.lists.list_files import ListReader
from tests.core.list_files import file, read, refusal, workbook

ORDERS = ["17", "007", "A-9"]


@pytest.mark.parametrize(
    "content",
    [
        "17\n007\nA-9",
        "\n 17 \r\n\r\n007\r\n17.0\r\nA-9\r\n\x1a",
        "order_id\n17\n007\nA-9\n",
        "Orders to cancel\norder_id\n17\n007\nA-9\n",
        '\ufeffOrder ID,name\r\n17,Ada\r\n007,"Bo, Jr."\r\nA-9,"two\nlines"\r\n,\r\n',
        "name;orderId;total\nAda;17;1,50\nBo;007;2,50\nCy;A-9;3,50\n",
        "Orders to cancel, 26 December 2026\n\nname\torder_id\nAda\t17\n\t007\nCy\tA-9\n",
        "Orders to cancel;;\n;;\n;Order ID;\n;17;\n;007;\n;A-9;\n",
        "name  order_id\nAda   17\nBo    007\nCy    A-9\n",
        "```text\n17\n007\nA-9\n```\n",
        ",order_id\n0,17\n1,007\n2,A-9\n",
        "+----+\n| order_id |\n+----+\n| 17 |\n| 007 |\n| A-9 |\n+----+\n3 rows in set (0.00 sec)\n",
        "name:order_id\nAda:17\nBo:007\nCy:A-9\n",
        "order_id\x01n\n17\x011\n007\x012\nA-9\x013\n",
        "Orders\norder_id\n17\n007\nA-9\n",
        "name,order_id\n\nAda,17\n\nBo,\n\nCy,007\n\nDi,A-9\n",
        "sep=^\nname^order_id\nAda^17\nBo^007\nCy^A-9\n",
        "Order ID,,\nCustomer,Order ID,Sum\n5,17,1\n6,007,1\n7,A-9,1\n",
        'id,args\n1,"{""order_id"": 17.000}"\n2,"{""order_id"": ""007""}"\n3,{"order_id":"A-9"}',
        'order_id\n17.00\n="007"\n"A-9"\n',
        "order_id,n\n17,1\norder_id,n\n007,2\nA-9,3\n",
        " order_id \n----------\n 17\n 007\n A-9\n(3 rows)\n\nTime: 0.412 ms\n",
        ' n | order_id | note\n---+----------+-----\n 1 | 17 | "a, b\n 2 | 007 |\n 3 | A-9 | x\n',
        "┌──────────┐\n│ order_id │\n├──────────┤\n│ 17 │\n│ 007 │\n│ A-9 │\n└──────────┘\n",
        "| order_id | n |\n| --- | --- |\n| 17 | 1 |\n| 007 | 2 |\n| A-9 | 3 |\n",
        "n|order_id\n1|17\n2|007\n3|A-9\n(3 rows)\n",
        '[17, "007", "A-9", null]',
        (
            '{"args": {"order_id": 17}}\n{"args": {}}\n{"args": {"order_id": "007"}}'
            '{"args": {"order_id": "A-9"}}'
        ),
        '[{"id": 1, "orderId": 17}, {"id": 2, "orderId": "007"}, {"orderId": "A-9"}]',
        "order_id\tn\r\n17\t1\r\n007\t2\r\nA-9\t3\r\n".encode("utf-8-sig"),
        gzip.compress(b"17\n007\nA-9\n"),
    ],
)
def test_values_are_read_from_any_table(content: str | bytes) -> None:
    assert read(content) == ORDERS


@pytest.mark.parametrize(
    ("content", "values"),
    [
        ("customer_name\nSmith, Jo\nNg\n", ["Smith, Jo", "Ng"]),
        ("acme\nglobex inc\n", ["acme", "globex inc"]),
        ("acme\nglobex\nweb3\n", ["acme", "globex", "web3"]),
        ("name:1\nname:2\n", ["name:1", "name:2"]),
        ("customer_name:a\ncustomer_name:b\n", ["customer_name:a", "customer_name:b"]),
        ("acme\n17\n18\n", ["acme", "17", "18"]),
        ("customer_name\nacme\n17\n", ["acme", "17"]),
        ("name,customer_name\nAda,acme\n", ["acme"]),
        ('{"name": "Ada", "customer": {"name": "acme"}}', ["acme"]),
        ("17, 18, 19\n", ["17", "18", "19"]),
        ("17 000\n", ["17 000"]),
        ("n,customer_name\na,1\nb,2\nc,3\n", ["1", "2", "3"]),
        ("A17\n18\n19\n", ["A17", "18", "19"]),
        ("customer_name\n'=1+1\n1.10\n", ["=1+1", "1.10"]),
        ("Ada Lovelace", ["Ada Lovelace"]),
    ],
)
def test_no_value_is_lost_or_changed(content: str, values: list[str]) -> None:
    assert read(content, "customer.name") == values


@pytest.mark.parametrize(
    "content",
    [
        "1 2",
        "[1,2]",
        "\ufeffid\r\n1\r\n2\r\n\r\n",
        'job_id,state,before\r\n1,processed,"{""a"":1,""b"":2}"\r\n2,skipped,\r\n',
        "Jobs to cancel\n1\n2\n",
        "id,job_id\n8,1\n9,2\n",
        '{"job_id": 1, "state": "processed"}\n{"job_id": 2, "state": "skipped"}\n',
        '{"items": [{"id": 1}, {"id": 2}], "next_before_id": null}',
        "ID  KIND  RUN AT  TAGS\n 1  mail  07:00   a, b\n 2  mail  07:00\nMore: --before-id 2\n",
    ],
)
def test_ids_are_read_from_lists_and_reports(content: str) -> None:
    assert read(content, None) == ["1", "2"]


@pytest.mark.parametrize(
    ("content", "path", "option", "values"),
    [
        ("Customer,Number\n5,17\n6,18\n", "order_id", {"column": "number"}, ["17", "18"]),
        ("n\n17\nacme\n19\n", "n", {"column": "line"}, ["17", "acme", "19"]),
        (",Customer\nOrder,Client\n1,2\n", "customer", {"column": "client"}, ["2"]),
        ("5,17\n6,18\n", "order_id", {"column": "2"}, ["17", "18"]),
        ("id,name\n1,Ada\n", "customer.id", {"column": "id"}, ["1"]),
        ("17\t18\t19\n", "order_id", {"column": "all"}, ["17", "18", "19"]),
        ("Ng\nSmith, Jo\n", "name", {"column": "line"}, ["Ng", "Smith, Jo"]),
        ("acme\ntenant\nglobex\n", "tenant", {"column": "1"}, ["globex"]),
        ("Filter,Order\nOrder,n\n17,1\n", "order", {"column": "1"}, ["17"]),
        ("ID  KIND  QUEUE\n1  mail  default\n", "id", {"column": "id"}, ["1"]),
        ("order_id\n1\n2\n", None, {"column": "order_id"}, ["1", "2"]),
        ("a,b\n1,2\n", None, {"column": "2"}, ["2"]),
        ("name,id\nAda,17\nTotal,1\n", "id", {"totals": "skip"}, ["17"]),
        ("name,id\nAda,17\nTotal Oil,1\n", "id", {"totals": "keep"}, ["17", "1"]),
        ("name,id\nAda,1017\nBo,1018\nRazem,2035\n", "id", {"totals": "skip"}, ["1017", "1018"]),
        ("name,id\nAda,17\nBo,18\nRows,2\n", "id", {"totals": "skip"}, ["17", "18"]),
        ("17\nTotal\n1\n", "id", {"totals": "keep"}, ["17", "Total", "1"]),
        ("name,id\nAda,17\nBo,18\n,2\n", "id", {"totals": "skip"}, ["17", "18"]),
    ],
)
def test_a_file_with_two_readings_names_the_option_that_chooses(
    content: str, path: str | None, option: dict[str, str], values: list[str]
) -> None:
    assert f"--{min(option)}" in refusal(content, path)
    assert read(content, path, **option) == values


@pytest.mark.parametrize(
    ("content", "sentence"),
    [
        (
            "Customers;\nid;customer_id\n1;501\n2;\n3;501\nid;customer_id\n4;502\n(4 rows)\n",
            (
                "Read 2 values from column 2, `customer_id`; skipped the table's frame in line 8; "
                "skipped the title in line 1; skipped empty cells in line 4; "
                "skipped repeated values in line 5; skipped a repeated header in line 6."
            ),
        ),
        (
            "Client\nA501\n",
            (
                "Read 2 values from column 1, without a header. The first line counts as a value. "
                "If it is a header, choose its name as the column."
            ),
        ),
        (
            "Client number\n501\n502\n",
            (
                "Read 3 values from column 1, without a header. The first line counts as a value. "
                "If it is a header, choose its name as the column."
            ),
        ),
        (
            '{"customer": {"id": 1}}\n' + '{"n": 1}\n' * 7,
            (
                "Read 1 value from the key `customer.id`; "
                "skipped empty cells in lines 2, 3, 4, 5, 6 and 2 more."
            ),
        ),
    ],
)
def test_every_row_is_accounted_for(content: str, sentence: str) -> None:
    assert ListReader(file(content), "customer.id").read().sentence == sentence


def test_a_large_cell_in_another_column_is_no_obstacle() -> None:
    assert read(f'id,args\n7,"{"x" * 200_000}"\n', None) == ["7"]


def test_a_spreadsheet_is_read_from_the_sheet_that_names_the_column() -> None:
    rows = [["Orders"], [], ["Name", "Order ID", "Note"], ["Ada", 17.0], [None, "007"], [1, "A-9"]]
    found = ListReader(file(workbook(Notes=[["Read me"]], May=rows)), "order_id").read()
    assert list(found.values) == ORDERS
    assert "column 2 of the sheet `May`, `Order ID`; skipped the title in line 1" in found.sentence
    twice = workbook(May=rows, June=[["order_id"], [5]])
    assert "--sheet: 'Sheet', 'May', 'June'" in refusal(twice)
    assert read(twice, sheet="June") == ["5"]
    assert "hidden rows" in refusal(workbook(4, May=rows))
    assert "rounded" in refusal(workbook(May=[[4001230000000000000]]))


def test_a_spreadsheet_without_the_library_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "openpyxl", None)
    assert "awa-jobs[xlsx]" in refusal(b"PK\x03\x04")


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("", "no values"),
        ("order_id\n", "no values"),
        ("order_id,name\n", "no values"),
        ("order_id,order_id\n1,2\n", "columns 1 and 2"),
        ("Number\n1001\n1002\n2\n", "line 4 .* total"),
        ("Number\n11\n12\nKeep\n7\n", "line 4 .* header or a value"),
        ("17\norder_id\n18\n", "line 1 .* title or a value"),
        ("      name\norder_id  \n17     Ada\n", "line 1 .* title or a value"),
        ("1,234\n5,678\n", "several cells"),
        ("name,order_id\nAda,1\nBo, Jr.,2\n", "line 3 .* more or fewer cells"),
        ("name,order_id,n\n17,3\n", "line 2 .* more or fewer cells"),
        ("order_id\n16.999\n17.000\n", "line 3 .* 17 or 17000"),
        ("order_id,n\n17,1\n\nitems,n\n2,3\n", "line 4 .* another table"),
        ("name,order_id\nBo, Jr.,2\n", "line 2 .* more or fewer cells"),
        ('order_id\n"1\n2\n', "not valid CSV"),
        ("order_id\n1\n4.00123E+11\n", "line 3 .* rounded"),
        ("order_id\n•••\n", "hidden"),
        ("[1, 2", "not valid JSON"),
        (b"PK\x03\x04\x14\x00", "spreadsheet"),
        pytest.param("\n".join(map(str, range(100_001))), "more than 100,000", id="long"),
    ],
)
def test_doubtful_files_are_refused(content: str | bytes, problem: str) -> None:
    with pytest.raises(ValidationError, match=problem):
        read(content)
