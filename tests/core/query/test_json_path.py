"""A predicate of `args_match` names every key that it reads, and PostgreSQL checks its grammar."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.core.errors import ValidationError
from awa.core.query.filter import JobFilter
from awa.core.query.json_path import keys_named
from tests.batch.kit import Conn
from tests.fixtures.refusals import fields


@pytest.mark.parametrize(
    ("predicate", "keys"),
    [
        ("$.amount * 2 > 1.5", {"amount"}),
        ('exists($.items[*] ? (@ . sku like_regex "a.*b"))', {"items", "sku"}),
        (r'$."pass\u0077ord" == "\".x"', {"password"}),
        ("strict $.list.size() > $.keyvalue[$.größe]", {"list", "keyvalue", "größe"}),
    ],
)
def test_all_keys_of_a_predicate_are_listed(predicate: str, keys: set[str]) -> None:
    assert keys_named(predicate) == keys


@pytest.mark.parametrize(
    "path",
    [
        "$.*", "$.**", "$.a.\n*", "$.\f*", "$./**/*", "$.keyvalue().value", "$. KeyValue ( ).value",
        "$.keyvalue/**/().value", r"$.pass\u0077ord", r'$."pass\x77ord"', r'$."pass\word"', "$x",
        '$/*"*/.password/*"*/',
    ],
)  # fmt: skip
def test_wildcards_and_disguised_keys_are_rejected(path: str) -> None:
    with pytest.raises(ValidationError, check=fields("args_match")):
        JobFilter.parse({"args_match": f"{path} == 1"})


@pytest.mark.parametrize(
    "path",
    [
        "$[0,0][0,0]", "$.a[*][$.b]", "$ ? (@.a[*][@.b] > 1)", "$.a[*] ? (exists($.a[*]))",
        '$.a ?\n((@ == ")") || $.a > 1)', "1e99999 + 1", "1.E+9", ".5e9", '"1e99999".number()',
    ],
)  # fmt: skip
def test_predicates_that_could_exhaust_memory_are_rejected(path: str) -> None:
    with pytest.raises(ValidationError, check=fields("args_match")):
        JobFilter.parse({"args_match": f"{path} == 1"})


def test_ranges_nested_filters_and_any_strings_are_accepted() -> None:
    text = '(exists($.a[0 to last - 1] ? (exists(@.b[*] ? (@ == "$[0,1e9]")))) && $.x1e2 > 1)'
    assert JobFilter.parse({"args_match": text}).args_match == text


async def test_invalid_predicate_is_rejected_even_without_jobs(conn: Conn) -> None:
    for predicate in ("$.a >", "$.a = 1", "$.a ? (@ > 1)", '$.a like_regex "("', "@.a > 1"):
        for call in (preview, submit):
            with pytest.raises(ValidationError, check=fields("args_match")):
                await call(conn, "cancel", {"args_match": predicate}, {})
