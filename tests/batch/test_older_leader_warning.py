"""A preview warns about what an older leader would refuse, or miss."""

from awa.batch.previewing.preview import preview
from awa.core.engine.working import runtimes
from tests.batch.context_terms import where
from tests.batch.kit import a_runtime, add_jobs, lead


def warns(seen):
    return any("Finish the upgrade" in text for text in seen["warnings"])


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
