"""An older leader never ignores a search term that it doesn't know."""

import pytest
from psycopg.types.json import Jsonb

import awa
from tests.batch.context_terms import ids_of, where
from tests.batch.kit import add_jobs, value
from tests.fixtures.waiting import eventually
from tests.upgrades.releases import RELEASES, Version, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]

WHERE = {"queue": "unserved"}


@pytest.mark.parametrize("release", RELEASES[10:12], ids=["0.7.0", "0.8.0"])
async def test_older_leader_fails_operations_and_applies_rules(database_url, conn, release):
    await add_jobs(conn, 3, **WHERE)
    with Version(check_out(release), database_url).working():
        async with awa.AsyncClient(database_url) as client:

            async def ended(submitting):
                return await client.wait_batch_operation((await submitting)["id"], timeout=120)

            first = (await ended(client.set_priority(1, WHERE, max_jobs=2)))["id"]
            for term in (
                {"operation_id": first},
                {"exclude": [{"operation_id": first}]},
                {"ties": ["copy"]},
                {"ties_none": ["copy"]},
            ):
                cancel = await ended(client.submit_batch_operation("cancel", {}, WHERE | term))
                undo = await ended(client.undo_batch_operation(first, term))
                for refused in (cancel, undo):
                    assert (refused["state"], refused["processed"]) == ("failed", 0), term

            # The database evaluates the filter of a rule, whichever release asks it.
            copy = """SELECT awa.enqueue('work', '{}', %s, metadata => '{"_awa_rerun_of": 1}')"""
            await value(conn, copy, WHERE["queue"])
            await client.create_rule("cancel", {}, WHERE | {"ties": ["copy"]})
            await eventually(lambda: client.list_jobs(state="cancelled", **WHERE))
            assert len(await client.list_jobs(state="available", **WHERE)) == 3


async def test_leader_of_0_9_fails_operations_about_copied_jobs(database_url, conn):
    await add_jobs(conn, 3, **WHERE)
    with Version(check_out(RELEASES[12]), database_url).working():
        async with awa.AsyncClient(database_url) as client:
            await client.create_rule("cancel", {}, WHERE | {"ties": ["copied"]})
            for field in ("ties", "ties_none"):
                cancel = await client.submit_batch_operation(
                    "cancel", {}, WHERE | {field: ["copied"]}
                )
                cancel = await client.wait_batch_operation(cancel["id"], timeout=120)
                assert (cancel["state"], cancel["processed"]) == ("failed", 0), field
            assert len(await client.list_jobs(state="available", **WHERE)) == 3


async def test_leader_of_0_10_fails_operations_about_the_time_of_errors(database_url, conn, client):
    await add_jobs(conn, 3, **WHERE)
    since = {"errored_at_gte": "2026-01-01T00:00:00Z"}
    until = {"errored_at_lt": "2026-01-02T00:00:00Z"}
    older = Version(check_out(RELEASES[13]), database_url)
    holding = await client.submit_batch_operation("cancel", {}, WHERE | since, hold_jobs=True)
    with older.working():
        first = (await client.set_priority(1, WHERE))["id"]
        await client.wait_batch_operation(first, timeout=120)

        async def check_refused(operation_id):
            ended = await client.wait_batch_operation(operation_id, timeout=120)
            assert (ended["state"], ended["processed"]) == ("failed", 0)
            assert "finish the upgrade" in ended["last_error"]
            assert "errored_at" in ended["last_error"]

        await check_refused(holding["id"])
        await check_refused((await client.continue_batch_operation(holding["id"]))["id"])
        for term in (since, until, since | until, {"exclude": [since]}):
            cancel = await client.submit_batch_operation("cancel", {}, WHERE | term)
            await check_refused(cancel["id"])
            await check_refused((await client.undo_batch_operation(first, term))["id"])
            by_sql = "SELECT awa.submit_batch_operation('cancel', %s, '{}')"
            await check_refused(await value(conn, by_sql, Jsonb(WHERE | term)))
    jobs = await client.list_jobs(**WHERE)
    assert [(job.state, job.priority) for job in jobs] == [("available", 1)] * 3
    assert await value(conn, "SELECT count(*) FROM awa.active_rules") == 0
    assert "errored_at_gte" in older.run("-m", "awa", "batch-ops", "show", str(holding["id"]))


async def test_release_0_11_never_ignores_the_context_or_the_metadata(database_url, conn, client):
    for tenant in ("acme", "globex"):
        await add_jobs(conn, 2, metadata={"_awa_context": {"t": tenant}, "t": tenant}, **WHERE)
    acme = {"path": "t", "values": ["acme"]}
    older = Version(check_out(RELEASES[14]), database_url)
    older.run("-m", "awa", "migrate")  # as a rollback does

    async def ended(submitting):
        return await client.wait_batch_operation((await submitting)["id"], timeout=120)

    async def check_refused(submitting):
        operation = await ended(submitting)
        assert (operation["state"], operation["processed"]) == ("failed", 0)
        assert "finish the upgrade" in operation["last_error"]

    with older.working():
        first = (await ended(client.set_priority(1, WHERE)))["id"]
        for term in (
            {"context_in": acme},
            {"metadata_in": acme},
            {"exclude": [{"context_in": acme}]},
        ):
            await check_refused(client.bulk.cancel(WHERE | term, hold_jobs=True))
            await check_refused(client.undo_batch_operation(first, term))
        await check_refused(client.bulk.dedupe(WHERE, per="context:t"))

        await client.create_rule("fair", {"per": "context:t"}, WHERE)
        await client.create_rule("cancel", {}, WHERE | {"context_in": acme})
        await eventually(lambda: client.list_jobs(state="cancelled", **WHERE))
        waiting = await client.list_jobs(state="available", **WHERE)
        assert [job.context["t"] for job in waiting] == ["globex"] * 2
        assert (await ended(client.bulk.dedupe(WHERE, per="kind")))["processed"] == 1
    assert "Cancel" in older.run("-m", "awa", "rule", "list")


async def test_release_1_0_never_widens_several_paths_or_a_key_with_a_dot(
    database_url, conn, client
):
    async def add(tenant, route):
        context = {"t": tenant, "http.route": route, "api.key": "hunter-22"}
        await add_jobs(conn, 1, metadata={"_awa_context": context}, **WHERE)
        return await value(conn, "SELECT max(id) FROM awa.jobs")

    async def ended(submitting):
        return await client.wait_batch_operation((await submitting)["id"], timeout=120)

    async def check_refused(submitting):
        operation = await ended(submitting)
        assert (operation["state"], operation["processed"]) == ("failed", 0)
        assert "finish the upgrade" in operation["last_error"]

    acme_pay, acme_home = await add("acme", "/pay"), await add("acme", "/home")
    globex_pay, globex_home = await add("globex", "/pay"), await add("globex", "/home")
    both = WHERE | where("context:t=acme context:http.route=/pay")
    not_paying = WHERE | where("-context:http.route=/pay")
    older = Version(check_out(RELEASES[15]), database_url)
    older.run("-m", "awa", "migrate")  # as a rollback does
    with older.working():
        first = (await ended(client.set_priority(1, WHERE)))["id"]
        await check_refused(client.bulk.cancel(both, hold_jobs=True))
        await check_refused(client.undo_batch_operation(first, both))

        await ended(client.undo_batch_operation(first, not_paying))
        assert await ids_of(client, "priority:1") == [acme_pay, globex_pay]
        await ended(client.set_priority(4, not_paying, hold_jobs=True))
        assert await ids_of(client, "priority:4") == [acme_home, globex_home]

        await client.create_rule("cancel", {}, both)
        await eventually(lambda: ids_of(client, "state:cancelled"))
        assert await ids_of(client, "state:cancelled") == [acme_pay]
        await client.create_rule("move_queue", {"queue": "other"}, not_paying)
        await eventually(lambda: ids_of(client, "queue:other"))
        assert await ids_of(client, "queue:unserved state:available") == [globex_pay]

        await ended(client.bulk.erase(where("-context:http.route=/pay")))
        assert await ids_of(client, {}) == [acme_pay, globex_pay]
    assert "Cancel" in older.run("-m", "awa", "rule", "list")
    assert "hunter" not in older.run("-m", "awa", "job", "count", "--by", "context:api.key")
