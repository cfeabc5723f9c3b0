"""A minus before a term leaves out exactly the jobs that the term finds."""

from datetime import UTC, datetime

import pytest
from psycopg.types.json import Jsonb

import awa
from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.core.errors import Forbidden
from awa.core.query.advising import remarks
from awa.core.query.redaction.masking import Mask, hidden_from_filters
from awa.core.query.redaction.stored_filters import masked_filter
from awa.core.query.searching.search import parse
from awa.core.query.searching.search_text import write
from awa.core.query.searching.search_words import WORDS
from awa.core.query.sql import compile_filter
from tests.batch.kit import add_jobs, operate, value
from tests.rules.kit import create, take_ids

NOW = datetime.now(UTC)
REFUSED = {"list", "large", "near"}
TERMS = [
    word.example if ":" in word.example else f"{word.name}:{word.example}"
    for word in WORDS
    if word.name not in REFUSED and word.name[0] != "-"
]


def read(text):
    return parse(text, now=NOW).filter


async def test_each_term_and_its_negation_divide_the_jobs(world, client, runner):
    args = '{"customer": "acme", "amount": 200, "order_id": 17}'
    await world.enqueue(5, queue="email", kind="send_mail", tags=["customer:acme"], args_json=args)
    await world.enqueue(2, priority=1)
    await world.finish(await world.claim(1, "email"))
    await world.finish(await world.claim(1, "email"), "failed", error={"error": "timed out"})
    await world.finish(await world.claim(1, "email"), "retried", error={"error": "x"}, delay_s=600)
    await world.claim(1, "email")
    tagged = await operate(world.conn, runner, "add_tags", {"tags": ["t"]}, {"priority": 1})
    for example in TERMS:
        term = f"operation:{tagged['id']}" if example.startswith("operation:") else example
        sides = read(term), read(f"-{term}")
        assert read(write(sides[1])) == sides[1]
        listed_ids = [job.id for side in sides for job in await client.list_jobs(side)]
        assert sorted(listed_ids) == list(range(1, 8)), term
        counts = [row["jobs"] for side in sides for row in await client.count_jobs(side, by="kind")]
        assert sum(counts) == 7, term


@pytest.mark.parametrize(
    "text",
    [
        *(f"-{word.example}" for word in WORDS if word.name in REFUSED),
        *("-kind:a|b", "-kind:a b", "-kind:!a", "--kind:a", "-priority:9", "-arg:tenant"),
    ],
)
def test_negation_without_one_meaning_is_refused(text):
    with pytest.raises(awa.ValidationError):
        read(text)


@pytest.mark.parametrize(
    ("text", "meant"),
    [("-knid:a", "-kind:a"), ("-state:faild", "-state:failed"), ("NOT kind:a", "-kind:a")],
)
def test_correction_keeps_the_negation(text, meant):
    with pytest.raises(awa.ValidationError) as refused:
        read(text)
    assert refused.value.details["problems"][0]["suggestion"] == meant


def test_arg_is_another_name_of_in():
    assert read('arg:customer.name="Ng, Jo",Bo') == read('in:customer.name="Ng, Jo",Bo')


@pytest.mark.parametrize("kind", ["cancel", "erase"])
@pytest.mark.parametrize("text", ["-arg:n=1 -arg:n=2", '-args:{"n":1} -match:$.n==2'])
async def test_operation_spares_excluded_jobs_and_those_it_cant_compare(conn, runner, kind, text):
    for args in ({"n": 1}, {"n": 2}, {"n": 1, "text": "x" * 1_100_000}, {"n": 3}, {}):
        await add_jobs(conn, 1, args=args)
    assert (await preview(conn, kind, read(text), {}))["total_matched"] == 2
    operation = await operate(conn, runner, kind, {}, read(text).to_json())
    too_large = 0 if kind == "erase" else 1  # an erasure compares large arguments too
    assert (operation["processed"], operation["unchecked"]) == (2, too_large)
    waiting = "SELECT array_agg(id ORDER BY id) FROM awa.jobs WHERE state = 'available'"
    assert await value(conn, waiting) == [1, 2, 3]


async def test_cancel_rule_spares_a_job_that_it_cant_compare(world):
    spared = await world.enqueue(args_json='{"secret_body":"…"}')
    await world.enqueue(args_json='{"n": 2}')
    await create(world, "cancel", **read("-arg:n=1").to_json())
    assert await take_ids(world) == spared


async def test_hold_of_an_operation_lets_excluded_jobs_start(world):
    first, _ = await world.enqueue(2)
    other = await world.enqueue(kind="other")
    job_filter = read(f"-kind:other -id:{first} -state:retryable")
    await submit(world.conn, "cancel", job_filter, {}, hold_jobs=True)
    assert await take_ids(world) == [first, *other]


async def test_misspelt_exclusion_gets_a_warning(conn):
    await add_jobs(conn, 1, kind="reset_password")
    assert await remarks.about(conn, read("-kind:reset_password")) == []
    warnings = " ".join(await remarks.about(conn, read("-kind:reset_password,newsleter")))
    assert "-kind:newsleter excludes nothing" in warnings


@pytest.mark.parametrize(
    "text",
    ["-arg:password=hunter2", '-args:{"password":"hunter2"}', '-match:$.password=="hunter2"'],
)
async def test_excluded_values_are_hidden_and_erased(conn, text):
    mask, job_filter = Mask.of("password"), read(text)
    assert "hunter2" not in str(masked_filter(job_filter.to_json(), mask))
    token = hidden_from_filters.set(mask)
    try:
        with pytest.raises(Forbidden):
            compile_filter(job_filter)
    finally:
        hidden_from_filters.reset(token)
    both = "SELECT awa.erased_values(%(f)s), ARRAY(SELECT awa.erasable_values(%(f)s))"
    erased, values = await (await conn.execute(both, {"f": Jsonb(job_filter.to_json())})).fetchone()
    assert values == ["hunter2"]
    assert "hunter2" not in write(erased)
