"""Warn if the maintenance leader is too old to keep sequential jobs in order in a partial change.

A preview doesn't know whether its submission will have a trial or a limit, so it always warns.
"""

import re
from typing import Final

from awa.batch.consequences.change import Change
from awa.batch.selecting.candidates import Candidates
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes

_LAST_UNORDERED_RELEASE: Final = (0, 8, 0)


async def warnings(conn: Connection, change: Change, jobs: Candidates) -> list[str]:
    """Return the warning if it applies. The jobs are only read under such a leader."""
    if change.is_rule:
        return []
    version = await run.value(conn, "previewing/leader_version")
    if not _ignores_order(version) or not await jobs.read(conn, "previewing/sequential_job"):
        return []
    warning = (
        f"The maintenance leader runs Awa {version}, so --trial and --max-jobs may not take the "
        "oldest jobs of a sequential key. Finish the upgrade before you use them on these jobs."
    )
    return [warning]


def _ignores_order(version: str) -> bool:
    release = re.match(r"(\d+)\.(\d+)\.(\d+)", version)
    # Between two releases, this code has the version of the earlier one.
    if release is None or version == runtimes.installed_version():
        return False
    return tuple(map(int, release.groups())) <= _LAST_UNORDERED_RELEASE
