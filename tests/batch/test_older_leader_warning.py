"""A preview warns about what an older leader would refuse, or do in the wrong order."""

from awa.batch.continuing.continuation import preview_continuation
from awa.batch.previewing.preview import preview
from awa.batch.undoing.undo import preview_undo
from awa.core.engine.working import runtimes
from tests.batch.context_terms import where
from tests.batch.kit import a_runtime, add_jobs, lead, operate
from tests.batch.sequential import STRICT

DEFAULT = {"queue": "default"}


def warns(seen):
    return any("Finish the upgrade" in text for text in seen["warnings"])


async def test_only_sequential_jobs_under_an_older_leader_get_the_warning(
    conn, runner, world, monkeypatch
):
    monkeypatch.setattr(runtimes, "installed_version", lambda: "0.9.0")
    await world.enqueue_keyed(4, "a", **STRICT)
    await add_jobs(conn, 2, queue="plain")
    first = (await operate(conn, runner, "cancel", {}, DEFAULT, max_jobs=2))["id"]
    await lead(conn, await a_runtime(conn))
    for version in "", "0.10.0", "0.9.0", "0.7.0", "0.8.0":
        await conn.execute("UPDATE awa.runtimes SET version = %s", [version])
        assert warns(await preview(conn, "cancel", DEFAULT, {})) == (version in ("0.7.0", "0.8.0"))
    assert warns(await preview_continuation(conn, first))
    assert warns(await preview_undo(conn, first))
    assert not warns(await preview(conn, "cancel", {"queue": "plain"}, {}))


async def test_only_a_retry_that_moves_jobs_needs_a_leader_after_0_10(conn, monkeypatch):
    monkeypatch.setattr(runtimes, "installed_version", lambda: "0.11.0")
    await lead(conn, await a_runtime(conn))
    for version in "0.10.0", "0.11.0":
        await conn.execute("UPDATE awa.runtimes SET version = %s", [version])
        for spec in {}, {"queue": "slow"}, {"priority": 4}:
            is_refused = version == "0.10.0" and bool(spec)
            assert warns(await preview(conn, "retry", DEFAULT, spec)) == is_refused


async def test_several_paths_and_keys_with_dots_need_a_leader_after_1_0(conn, monkeypatch):
    monkeypatch.setattr(runtimes, "installed_version", lambda: "1.1.0")
    await add_jobs(conn, 1, metadata={"_awa_context": {"a.b": 1, "c": {"d": 1}}, "e": 1})
    await lead(conn, await a_runtime(conn))
    needs_upgrade = {
        "context:a.b=1": True,
        "context:c.d=1 context:a.b=1": True,
        "context:c.d=1 meta:e=1": False,
        "-context:a.b=2": False,
    }
    for version in "1.0.0", "1.1.0":
        await conn.execute("UPDATE awa.runtimes SET version = %s", [version])
        for search, is_needed in needs_upgrade.items():
            seen = await preview(conn, "cancel", where(search), {})
            assert warns(seen) == (is_needed and version == "1.0.0"), search
