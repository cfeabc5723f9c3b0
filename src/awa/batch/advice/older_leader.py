"""Warn if the maintenance leader is too old for an operation."""

import re
from typing import Final

from awa.batch.consequences.change import Change
from awa.batch.selecting.candidates import Candidates
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes
from awa.core.query.filter import JobFilter
from awa.core.query.paths import METADATA_FIELDS, each_path, stored_path
from awa.core.warning_codes import Code, Coded

_LAST_RELEASE_WITH_ONE_NESTED_PATH: Final = (1, 0, 0)


async def warnings(conn: Connection, change: Change, jobs: Candidates) -> list[str]:
    """Return the warning if it applies. The jobs are only read under such a leader."""
    if change.is_rule:
        return []
    version = await run.value(conn, "advice/leader_version")
    reads_one_path = _is_at_most(version, _LAST_RELEASE_WITH_ONE_NESTED_PATH)
    if not (reads_one_path and (limitation := await _path_limitation(conn, change.filter, jobs))):
        return []
    warning = (
        f"The maintenance leader runs Awa {version}, which {limitation}. Finish the upgrade "
        "before you submit this operation."
    )
    return [Coded(Code.OLDER_LEADER, warning)]


async def _path_limitation(
    conn: Connection, job_filter: JobFilter | None, jobs: Candidates
) -> str | None:
    """Return what release 1.0.0 gets wrong about the `context:` and `meta:` terms of a filter."""
    if job_filter is None:
        return None
    for name, source in METADATA_FIELDS.items():
        paths = [listed["path"] for listed in each_path(getattr(job_filter, name))]
        if len(paths) > 1:
            return f"refuses a search with several {source}: terms"
        # Its prefilter reads only nested values. A negated term has no such shortcut.
        if paths and "." in paths[0]:
            nested = stored_path(source, paths[0]).split(".")
            if await jobs.read(conn, "advice/job_with_dotted_key", nested_path=nested):
                return f"can miss the jobs in which {paths[0]} is a key with a dot"
    return None


def _is_at_most(version: str, last_release: tuple[int, int, int]) -> bool:
    release = re.match(r"(\d+)\.(\d+)\.(\d+)", version)
    # Between two releases, this code has the version of the earlier one.
    if release is None or version == runtimes.installed_version():
        return False
    return tuple(map(int, release.groups())) <= last_release
