"""Keep the published options for a moment, so that few inserts need a statement to read them.

The options are read on the connection of the insert, which may be the only one that the program
has. They are kept with that connection, because nothing else is known to lead to its database.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Final
from weakref import WeakKeyDictionary

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.inserting.published import PublishedOptions, kind_without_task, read_published
from awa.core.logs import Log
from awa.core.options import Options
from awa.core.tasks.prepare import Draft
from awa.core.tasks.task import Tasks

KEPT_S: Final = 1.0

NOTHING: Final = PublishedOptions()
ONLY_OWN_OPTIONS: Final = Tasks()
"""In place of a client's tasks, for a framework that gives its jobs all their options."""

log = Log("awa.node")


@dataclass(slots=True)
class _Cache:
    by_kind: dict[str, Options] = field(default_factory=dict)
    expires_at_s: float = 0.0
    may_read: bool | None = None


_caches: Final[WeakKeyDictionary[object, _Cache]] = WeakKeyDictionary()


def forget_published() -> None:
    """Read the options again, because this process has changed them."""
    _caches.clear()


def kinds_without_tasks(jobs: Sequence[Any], options: Options, tasks: Tasks | None) -> set[str]:
    """Return the kinds whose published options these jobs need."""
    if tasks is ONLY_OWN_OPTIONS:
        return set()
    if len(jobs) > 1 and Draft not in (by_type := dict(zip(map(type, jobs), jobs, strict=True))):
        jobs = list(by_type.values())
    return {kind for job in jobs if (kind := kind_without_task(job, options, tasks))}


async def published_for(
    conn: Connection, jobs: Sequence[Any], options: Options, tasks: Tasks | None
) -> PublishedOptions:
    """Return the options for the jobs whose tasks aren't among `tasks`."""
    if not (kinds := kinds_without_tasks(jobs, options, tasks)):
        return NOTHING
    origin = await conn.origin() if hasattr(conn, "origin") else conn  # a bridge has that method
    cache = _caches.get(origin) or _caches.setdefault(origin, _Cache())
    if (now_s := monotonic()) >= cache.expires_at_s:
        cache.by_kind, cache.expires_at_s = {}, now_s + KEPT_S
    known = cache.by_kind
    if missing := kinds - known.keys():
        known |= await _read(conn, cache, missing)
    by_kind = {kind: known[kind] for kind in kinds if known[kind]}
    return PublishedOptions(by_kind=by_kind) if by_kind else NOTHING


async def _read(conn: Connection, cache: _Cache, kinds: set[str]) -> dict[str, Options]:
    """Check the role's right first, because an error would abort the caller's transaction."""
    if not cache.may_read:
        may_read = await run.value(conn, "inserting/may_read_published")
        if may_read is False and cache.may_read is None:
            log.warning(
                "this role can't read the options that workers publish, so a job gets them only "
                "if this program has its task; run: GRANT EXECUTE ON FUNCTION "
                "awa.enqueue_defaults TO the_role"
            )
        cache.may_read = may_read
    return await read_published(conn, kinds) if cache.may_read else {kind: {} for kind in kinds}
