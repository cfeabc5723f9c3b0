"""A preview warns if an older leader may reorder the sequential jobs of a trial or a limit."""

from awa.batch.continuing.continuation import preview_continuation
from awa.batch.previewing.preview import preview
from awa.batch.undoing.undo import preview_undo
from awa.core.engine.working import runtimes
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
