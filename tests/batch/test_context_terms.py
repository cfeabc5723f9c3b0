"""`context:` and `meta:` in searches, counts, operations, rules and erasures."""

import pytest
from psycopg.errors import InvalidParameterValue
from psycopg.types.json import Jsonb

from awa.batch.preview.preview import preview
from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation
from awa.core.errors import Forbidden, ValidationError
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, Mask, masking
from awa.core.query.redaction.stored_filters import masked_filter
from tests.batch.context_terms import counts, ids_of, where
from tests.batch.kit import operate, pictures, run_to_end, undone, value
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

WORK = {"queue": "default"}


@pytest.fixture(params=["context:", "meta:celery.", "context:app.", "meta:celery.app."])
def prefix(request):
    return request.param


@pytest.fixture
def add(world, prefix):
    """Enqueue jobs with values below the prefix. Its `app.` becomes a part of their keys."""
    root = "_awa_context" if prefix.startswith("context:") else "celery"
    start = "app." if prefix.endswith("app.") else ""
    return lambda count=1, **values: world.enqueue(
        count, metadata={root: {start + name: stored for name, stored in values.items()}}
    )


async def test_values_are_compared_like_arguments(client, world):
    for stored in (17, "17", 17.0, "17.0", "017", 1.5, "1.50", True, None, [17], 'a."b', "Zoë"):
        await client.insert({"n": stored}, kind="work", metadata={"n": stored})
    await world.enqueue()
    for term in ("n=17", "n=1.5", "n=true,Zoë", "n.0=17", r'n="a.\"b"'):
        for sign in ("", "-"):
            expected = await ids_of(client, f"{sign}arg:{term}")
            assert await ids_of(client, f"{sign}meta:{term}") == expected != []
            async with world.rolled_back():
                await rules.create(world, "hold", **where(f"{sign}meta:{term}"))
                await rules.sweep_again(world)
                assert await rules.held(world) == expected
    assert await counts(world.conn, "meta:n") == await counts(world.conn, "arg:n")


async def test_one_tenant_is_found_held_deduplicated_and_restored(
    client, world, runner, add, prefix
):
    conn, search = world.conn, f"{prefix}tenant=acme"
    acme, globex = await add(3, tenant="acme"), await add(2, tenant="globex")
    assert await counts(conn, f"{prefix}tenant") == {"acme": 3, "globex": 2}
    assert (await preview(conn, "dedupe", WORK, {"per": "args"}))["skipped"] == 1
    assert (await preview(conn, "dedupe", where(search), {"per": "args"}))["warnings"] == []

    await rules.create(world, "hold", **where(search))
    assert await rules.take_ids(world) == globex
    done = await operate(conn, runner, "dedupe", {"per": "args"}, where(search))
    assert await ids_of(client, "state:cancelled") == acme[1:]
    await undone(conn, runner, done)
    assert await ids_of(client, f"{search} is:held -state:cancelled") == acme


async def test_operation_holds_and_changes_only_its_jobs(client, world, runner, add, prefix):
    acme, others = await add(2, tenant="acme"), await add(tenant="globex") + await world.enqueue()
    await client.bulk.cancel(f"-{prefix}tenant=acme", hold_jobs=True)
    assert await rules.take_ids(world) == acme
    await run_to_end(runner)
    assert await ids_of(client, "state:cancelled") == others
    await add(tenant="globex")
    too_many = where(f"-{prefix}tenant={','.join(map(str, range(101)))}")  # for a rule
    await client.bulk.cancel(too_many)
    assert await rules.take_ids(world) == []


@pytest.mark.parametrize("sign", ["", "-"])
@pytest.mark.parametrize(("kind", "spec"), [("cancel", {"running": True}), ("erase", {})])
async def test_metadata_that_a_running_handler_has_saved_counts(
    client, world, runner, *, sign, kind, spec
):
    saved, plain = await world.enqueue(2)
    await world.claim(2)
    await world.conn.execute(
        "INSERT INTO awa.attempts"
        " (lane_seq, claim_no, job_id, runtime_id, lane_id, claimed_at, metadata)"
        " SELECT lane_seq, 1, job_id, %s, lane_id, now(), %s"
        " FROM awa.ready_entries WHERE job_id = %s",
        [world.runtime_id, Jsonb({"step": 2}), saved],
    )
    selected, spared = (plain, saved) if sign else (saved, plain)
    assert await ids_of(client, f"{sign}meta:step=2") == [selected]
    done = await operate(world.conn, runner, kind, spec, where(f"{sign}meta:step=2"))
    assert (done["total_matched"], done["processed"]) == (1, 1)
    assert spared in await ids_of(client, "state:running")


async def test_dedupe_and_limits_apply_to_each_value(client, world, runner, add, prefix):
    acme, globex = await add(2, tenant="acme"), await add(2, tenant="globex")
    per, before = {"per": f"{prefix}tenant"}, await pictures(world.conn)
    done = await operate(world.conn, runner, "dedupe", per, WORK)
    assert await ids_of(client, "state:cancelled") == [acme[1], globex[1]]
    await undone(world.conn, runner, done)
    assert await pictures(world.conn) == before

    await rules.create(world, "limit", per | {"max_running": 1})
    started = await rules.take_ids(world)
    await rules.serve(world)
    assert sorted(started + await rules.take_ids(world)) == [acme[0], globex[0]]


def test_operations_on_different_tenants_are_independent(prefix):
    def footprint(kind, term, **spec):
        return Footprint.of(ParsedOperation.parse(kind, where(prefix + term), spec))

    earlier = footprint("dedupe", "tenant=17", per="args")
    for term, meets in {"tenant=18": False, "tenant=18,17.0": True, "user=18": True}.items():
        later = footprint("move_queue", term, queue="slow")
        assert later.can_disturb(earlier) is meets
        assert later.can_feed(earlier) is meets
        assert later.undone().can_share_jobs(earlier) is meets


async def test_hidden_values_cannot_be_searched_or_grouped(world, add, prefix):
    conn, by = world.conn, f"{prefix}auth.token"
    await add(auth={"token": "hunter-22"}, copy="hunter-22")
    assert (await preview(conn, "cancel", where(f"{by}=hunter-22"), {}))["total_matched"] == 1
    with masking(DEFAULT_MASK, searchable=False):
        for search in (f"{by}=hunter", f"-{by}=hunter", f"{prefix}args.0=hunter"):
            with pytest.raises(Forbidden):
                await preview(conn, "cancel", where(search), {})
            assert "hunter" not in str(masked_filter(where(search), DEFAULT_MASK))
        with pytest.raises(Forbidden):
            await preview(conn, "dedupe", WORK, {"per": by})
    with masking(Mask.of("context,celery"), searchable=False), pytest.raises(Forbidden):
        await preview(conn, "cancel", where(f"{prefix}tenant=acme"), {})
    assert await counts(conn, f"{prefix}copy") == {MASKED: 1}
    with pytest.raises(ValidationError, match="hidden"):
        await counts(conn, by)
    with pytest.raises(InvalidParameterValue, match="hidden"):
        await rules.create(world, "fair", {"per": by})


@pytest.mark.parametrize("path", ["_awa_callback.payload", "celery._call.properties.x"])
async def test_own_metadata_is_refused(world, path):
    for search in (f"meta:{path}=1", f"-meta:$.{path}=1"):
        with pytest.raises(ValidationError, match="own metadata"):
            where(search)
    with pytest.raises(ValidationError, match="own metadata"):
        await counts(world.conn, f"meta:{path}")
    with pytest.raises(InvalidParameterValue):
        await rules.create(world, "fair", {"per": f"meta:{path}"})
    with pytest.raises(InvalidParameterValue):
        await rules.create(world, "hold", metadata_in={"path": path, "values": [1]})


async def test_invalid_lists_are_refused_and_never_stop_a_claim(world):
    for listed in ("n", [], {"path": "n"}, {"path": "n", "values": 1}, {"path": "n", "list": "a"}):
        with pytest.raises(ValidationError):
            JobFilter.parse({"metadata_in": listed})
        with pytest.raises(InvalidParameterValue):
            await rules.create(world, "cancel", metadata_in=listed)
        verdict = """SELECT awa.metadata_verdict('meta', %s, '{"n": 1}')"""
        assert await value(world.conn, verdict, Jsonb(listed)) is False


async def test_erasure_removes_the_value_from_jobs_and_records(client, world, runner, add, prefix):
    conn, ada = world.conn, where(f"{prefix}user=ada@example.org")
    deleted, *_ = await add(3, user="ada@example.org")
    await world.finish((await world.claim(1)), "retried", delay_s=600.0)
    await world.finish(await world.claim(1))
    (other,) = await add(user="bo", invited="ada@example.org")
    await operate(conn, runner, "set_priority", {"priority": 1}, ada)
    await conn.execute("DELETE FROM awa.deferred_jobs WHERE job_id = %s", [deleted])
    done = await operate(conn, runner, "erase", {}, ada)
    assert await ids_of(client, WORK) == [other]
    rows = "SELECT array_agg(job_id) FROM awa.ready_entries WHERE metadata::text ~ 'ada@'"
    assert await value(conn, rows) == [other]
    filters = await value(conn, "SELECT jsonb_agg(filter) FROM awa.batch_operations")
    assert filters == [where(f'{prefix}user="(erased)"')] * 2
    remains = "SELECT remains #> '{job,names}' FROM awa.batch_operations WHERE id = %s"
    assert await value(conn, remains, done["id"]) == [str(other)]


async def test_job_page_links_each_visible_value_of_the_context(client, console, world):
    context = {"tenant": "<a> & b", "user": {"id": 7}, "paid": True, "token": "hunter", "a.b": 1}
    first, _ = await world.enqueue(2, metadata={"_awa_context": context})
    await world.enqueue()
    links = list((await console.get(f"/jobs/{first}")).all("a", class_="tag"))
    assert {link.text for link in links} == {"tenant=<a> & b", "user.id=7", "paid=true", "a.b=1"}
    for link in links:
        page = await console.get(link.attributes["href"])
        assert page.one(class_="lede").text.startswith("2 jobs")


async def test_count_by_a_missing_name_suggests_the_stored_names(console, add, prefix):
    await add(tenant="acme")
    assert (await console.get("/jobs", by="meta:tenant")).says(f"counted by {prefix}tenant")
