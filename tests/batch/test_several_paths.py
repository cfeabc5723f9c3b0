"""A search can have a `context:` or `meta:` term for each of several paths."""

import pytest
from psycopg.errors import InvalidParameterValue
from psycopg.types.json import Jsonb

from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation, digest_of_filter
from awa.core.errors import ValidationError
from awa.core.query.filter import JobFilter
from awa.core.query.searching.narrowing import narrowed
from awa.core.query.searching.search_text import sentence, write
from tests.batch.context_terms import ids_of, where
from tests.batch.kit import operate, run_to_end, value
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

ACME = {"path": "tenant", "values": ["acme"]}
SEVEN = {"path": "user.id", "values": ["7"]}
BOTH = "context:tenant=acme context:user.id=7"


@pytest.fixture
async def jobs(world):
    """A job for each tenant and user, with both values in its context and in its metadata."""
    ids = {}
    for tenant in ("acme", "globex"):
        for user in (7, 8):
            values = {"tenant": tenant, "user.id": user}
            (ids[tenant, user],) = await world.enqueue(metadata={**values, "_awa_context": values})
    return ids


@pytest.mark.parametrize(
    ("search", "user"),
    [
        (BOTH, 7),
        ("meta:user.id=7 meta:tenant=acme", 7),
        ("meta:tenant=acme,globex context:tenant=acme meta:user.id=8 context:user.id=7,8", 8),
        ("context:tenant=acme,globex context:user.id=7,8 -meta:user.id=7 -meta:tenant=globex", 8),
    ],
)
async def test_all_terms_must_match(client, world, runner, jobs, *, search, user):
    selected = [jobs["acme", user]]
    assert await ids_of(client, search) == selected
    assert where(write(where(search))) == where(search)
    async with world.rolled_back():
        await rules.create(world, "hold", **where(search))
        await rules.sweep_again(world)
        assert await rules.held(world) == selected

    assert (await client.bulk.cancel(search, preview=True))["total_matched"] == 1
    await client.bulk.cancel(search, hold_jobs=True)
    assert set(await rules.take_ids(world)) == {*jobs.values()} - {*selected}
    await run_to_end(runner)
    assert await ids_of(client, "state:cancelled") == selected


async def test_undo_restores_the_jobs_with_both_values(client, conn, runner, jobs):
    move = await operate(conn, runner, "move_queue", {"queue": "slow"}, {"queue": "default"})
    await client.undo_batch_operation(move["id"], BOTH)
    await run_to_end(runner)
    assert await ids_of(client, "queue:default") == [jobs["acme", 7]]


async def test_one_path_in_a_list_from_sql_means_the_same(client, conn, runner, jobs):
    listed = {"context_in": [SEVEN], "exclude": [{"metadata_in": [ACME]}]}
    await value(conn, "SELECT awa.submit_batch_operation('cancel', %s, '{}')", Jsonb(listed))
    await run_to_end(runner)
    assert await ids_of(client, "state:cancelled") == [jobs["globex", 7]]


async def test_erasure_removes_the_values_of_each_path(client, conn, runner, jobs):
    await operate(conn, runner, "set_priority", {"priority": 1}, where("meta:a=b meta:user.id=7"))
    await operate(conn, runner, "erase", {}, where(BOTH))
    assert {*jobs.values()} - {*await ids_of(client, "queue:default")} == {jobs["acme", 7]}
    filters = await value(
        conn, "SELECT jsonb_agg(filter ORDER BY op_kind) FROM awa.batch_operations"
    )
    assert [write(stored) for stored in filters] == [
        write(where('context:tenant="(erased)" context:user.id="(erased)"')),
        write(where('meta:a="(erased)" meta:user.id="(erased)"')),
    ]


async def test_console_form_and_its_command_keep_all_terms(console, conn, jobs):
    assert (await console.get("/jobs", q=BOTH)).one(class_="lede").text.startswith("1 job")
    page = await console.get("/operations/new", check="1", q=BOTH, op_kind="cancel")
    assert page.says(f"awa bulk cancel '{BOTH}")
    await console.submit(page, "/operations/new")
    stored = await value(conn, "SELECT filter FROM awa.batch_operations")
    assert stored["context_in"] == [ACME, SEVEN]


def test_filter_has_a_list_only_for_several_paths():
    assert where("context:tenant=acme") == {"context_in": ACME}
    assert JobFilter.parse({"context_in": [ACME]}).to_json() == {"context_in": ACME}
    assert where(BOTH) == {"context_in": [ACME, SEVEN]}
    assert sentence(where(BOTH)) == (
        "jobs whose context value tenant is acme, whose context value user.id is 7"
    )


def test_digest_depends_on_each_path_but_not_on_their_order():
    searches = [BOTH, "context:user.id=7 context:tenant=acme", BOTH + ",8", "context:tenant=acme"]
    same, *digests = (digest_of_filter(JobFilter.parse(where(search))) for search in searches)
    assert same == digests[0]
    assert len(set(digests)) == 3


def test_narrowing_keeps_the_other_paths():
    assert narrowed("context:tenant=acme", "context:user.id", "7") == BOTH
    assert narrowed(f"{BOTH},8", "context:user.id", "7") == BOTH


def test_any_path_can_keep_two_operations_apart():
    def footprint(search):
        return Footprint.of(ParsedOperation.parse("cancel", where(search), {}))

    for search, meets in {
        "context:user.id=8": False,
        "context:user.id=7 context:a=1": True,
    }.items():
        assert footprint(BOTH).can_share_jobs(footprint(search)) is meets


@pytest.mark.parametrize(
    ("search", "term", "message"),
    [
        (f"{BOTH} context:$.tenant=b", "context:$.tenant=b", "repeats context:tenant=acme"),
        ("meta:a=1 meta:_awa_b=1 meta:c=1", "meta:_awa_b=1", "own metadata"),
        (" ".join(f"meta:a{n}=1" for n in range(21)), "meta:a20=1", "1 to 20 paths"),
    ],
)
def test_error_points_to_the_wrong_term(search, term, message):
    with pytest.raises(ValidationError, match=message) as refusal:
        where(search)
    assert [problem["word"] for problem in refusal.value.details["problems"]] == [term]


async def test_invalid_lists_of_paths_are_refused_and_never_stop_a_claim(client, world):
    too_many = [{"path": f"a{n}", "values": [1]} for n in range(21)]
    internal = {"path": "_awa_context.tenant", "values": ["acme"]}
    for listed in ([ACME, ACME], [ACME, 1], [ACME, [SEVEN]], [ACME, internal], too_many):
        with pytest.raises(ValidationError):
            JobFilter.parse({"metadata_in": listed})
        with pytest.raises(InvalidParameterValue):
            await rules.create(world, "cancel", metadata_in=listed)
        verdict = "SELECT awa.metadata_verdict('meta', %s, %s)"
        metadata = Jsonb({"tenant": "acme", "user.id": 7})
        matches = await value(world.conn, verdict, Jsonb(listed), metadata)
        assert matches is (listed == [ACME, ACME])

    negated = [{"context_in": [ACME, SEVEN]}]
    with pytest.raises(ValidationError, match="one path"):
        JobFilter.parse({"exclude": negated})
    with pytest.raises(InvalidParameterValue):
        await rules.create(world, "cancel", exclude=negated)
    long_list = {"path": "n", "values": list(range(101))}
    with pytest.raises(ValidationError, match="1 to 100 values"):
        await client.create_rule("hold", {}, {"context_in": [ACME, long_list]})
