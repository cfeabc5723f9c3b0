"""Small services of the client, the commands and the forms, for one database or a fleet."""

from typing import Any, Final
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.batch.kinds.base import Kind
from awa.batch.request import approval
from awa.batch.request.records import read
from awa.batch.run import retention
from awa.batch.submit import control
from awa.batch.submit.delays import NO_LEADER
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.working import runtimes
from awa.core.errors import Conflict
from awa.core.query.access import refuse_hidden_fields
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count as query
from awa.core.units.formatting import Count, total, totals_by_key
from awa.toolkit import merge
from awa.toolkit.fleet import Target, each, takes_target

# The client returns the row of each database. `service` has the summaries of other interfaces.
# A Conflict means that a database has the requested state already.
hold_all: Final = takes_target(merge.row, ignore=Conflict)(control.hold_all)
release_all: Final = takes_target(merge.row, ignore=Conflict)(control.release_all)
present_hold: Final = takes_target(merge.row)(control.present_hold)

purge: Final = takes_target(merge.total)(retention.purge)
policy: Final = takes_target()(approval.policy)
replace_policy: Final = takes_target()(approval.set_policy)


async def set_policy(target: Target, **conditions: Any) -> None:
    """Replace the approval policy. Raises DatabaseError unless all databases have it now."""
    outcome = await replace_policy.parts(target, **conditions)
    outcome.check_all("repeat the call when all databases are reachable")


async def submitted_with(target: Target, key: str) -> UUID | None:
    """Return the id of the operation that has this idempotency key in any database."""
    operation_ids = await each(target, lambda conn: read.submitted_with(conn, key))
    return next(filter(None, operation_ids.values()), None)


async def store_list(target: Target, job_filter: JobFilter, path: str, values: Any) -> str:
    """Store the list of a filter in each database, and return its name, which all share."""

    async def store(conn: Connection) -> str:
        refuse_hidden_fields(job_filter)
        params: Row = {"path": path, "values": Jsonb(values)}
        return str(await run.value(conn, "awa.store_list", params))

    return next(iter((await each(target, store)).values()))


async def count(target: Target, job_filter: JobFilter) -> Count:
    """Count the matching jobs."""
    return total((await each(target, lambda conn: query.count(conn, job_filter))).values())


async def counts_by_state(target: Target, job_filter: JobFilter) -> dict[str, Count]:
    """Count the matching jobs by state."""
    counts = await each(target, lambda conn: query.counts_by_state(conn, job_filter))
    return totals_by_key(counts.values())


async def warnings(target: Target, spec: Kind) -> list[str]:
    """Return the warnings about the effect of a spec, after the names of their databases."""
    return remarks.by_database(await each(target, lambda conn: _warnings(conn, spec)))


async def _warnings(conn: Connection, spec: Kind) -> list[str]:
    warnings = []
    queue = getattr(spec, "queue", None)
    if queue is not None:
        warnings += await remarks.about_target(conn, queue, needs_worker=True)
    if await runtimes.leader(conn) is None:
        warnings.append(NO_LEADER)
    return warnings
