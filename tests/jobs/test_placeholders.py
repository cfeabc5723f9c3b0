"""A program's own statements in `client.transaction()`."""

import asyncio

import pytest

import awa

CASES = [
    ("SELECT $1::text LIKE 'a%'", ["abc"], True),
    ("SELECT 'sale' LIKE '%s%' || $1", ["e"], True),
    ("SELECT a%b + $1 % 2 FROM (VALUES (7, 4)) t(a, b)", [3], 4),
    ("SELECT $2 + $1 + $2", [1, 10], 21),
    ("SELECT $1 || ' $2 %' -- $3 %s", ["a"], "a $2 %"),
    ("SELECT /* $2 /* ' */ %s */ $1 || $x$ $$ $3 $x$", ["a"], "a $$ $3 "),
    (r"SELECT E'\'$2' || $1 AS a$2", ["a"], "'$2a"),
    ('SELECT $1 AS "it\'s $2"', [5], 5),
    # A list is the value of $1 …
    ("SELECT $1", [[5]], [5]),
    ("SELECT $1 AS names", [["a"]], ["a"]),
    ("SELECT $1::int[]", [[5]], [5]),
    ("SELECT 5 = ANY($1)", [[]], False),
    ("SELECT 5 = ANY($1)", [[5]], True),
    ("SELECT 5 = ANY($1)", [(4, 5)], True),
    ("SELECT 'a' = any ( $1 )", [["a"]], True),
    ("SELECT 5 = ANY($1) AND $2", [[5], True], True),
    ("SELECT cardinality($1)", [[5]], 1),
    ("SELECT ARRAY['a', 'b'] @> $1", [["a"]], True),
    # … unless the statement needs its items.
    ("SELECT $1 + $2", [[1, 2]], 3),
    ("SELECT $1 + 1", [[5]], 6),
    ("SELECT $1", [(5,)], 5),
    ("SELECT $1::text", [["a"]], "a"),
    ("SELECT 5 = ANY($1)", [[[4, 5]]], True),
    ("SELECT 5 = ANY($1)", [["{4,5}"]], True),
    # The placeholders of psycopg
    ("SELECT %s || ' costs $1'", ["tea"], "tea costs $1"),
    ("SELECT %(a)s || $$ $1 100%%$$", [{"a": "x"}], "x $1 100%"),
    ("SELECT %s + %s", [[1, 2]], 3),
    ("SELECT %s + $1", [2], 4),
    ("SELECT '$1 100%'", [], "$1 100%"),
]


async def test_statements_get_the_values_that_were_meant(client):
    async with client.transaction() as tx:
        for query, params, expected in CASES:
            row = await tx.fetch_one(query, *params)
            assert list(row.values()) == [expected], (query, params)


async def test_list_with_one_item_is_stored_as_its_column_needs_it(client):
    async with client.transaction() as tx:
        await tx.execute("CREATE TABLE notes (title text, tags text[])")
        await tx.execute("INSERT INTO notes (title) VALUES ($1)", ["a"])
        changed, job = await asyncio.gather(
            tx.execute("UPDATE notes SET tags = $1", ["b"]), tx.insert({}, kind="k")
        )
        assert await tx.fetch_all("TABLE notes") == [{"title": "a", "tags": ["b"]}]
    assert (changed, (await client.get_job(job.id)).kind) == (1, "k")


async def test_item_that_fits_neither_way_is_named_in_the_error(client):
    with pytest.raises(awa.AwaError, match='"seven"'):
        async with client.transaction() as tx:
            await tx.execute("SELECT 1 + $1", ["seven"])


def test_blocking_transaction_takes_the_same_placeholders(database_url):
    with awa.Client(database_url) as client, client.transaction() as tx:
        assert tx.fetch_all("SELECT 'a' LIKE 'a%' AND 5 = ANY($1) AS ok", [5]) == [{"ok": True}]
