"""Short ids of operations and rules: the first characters of the UUID, which are random."""

import re
from collections.abc import Awaitable, Callable
from typing import Concatenate, Final
from uuid import UUID

from awa.batch.request.records.read import as_uuid, no_such_operation
from awa.core.db import run
from awa.core.errors import NotFound, ValidationError
from awa.core.fleet.gather import Databases, as_databases, gather
from awa.core.units.formatting import with_zone
from awa.toolkit.fleet import Target

SHOWN_CHARS: Final = 8
CANDIDATES_MAX_COUNT: Final = 10
PREFIX: Final = re.compile(r"[0-9a-fA-F]{4,31}")


def short(operation_id: UUID | str) -> str:
    """Return the id as lists show it."""
    return str(operation_id)[:SHOWN_CHARS]


async def resolve(target: Target, id_or_prefix: UUID | str) -> UUID:
    """Return the id that begins with at least four given characters.

    Raises `NotFound`, and `ValidationError` with the candidates if there are several.
    """
    operation_id = await complete(target, id_or_prefix, "records/in_range", "operation")
    if operation_id is None:
        raise no_such_operation(id_or_prefix)
    return operation_id


async def complete(
    target: Target, id_or_prefix: UUID | str, statement: str, noun: str
) -> UUID | None:
    """As `resolve`, among the rows of a statement like `records/in_range`. None if none fits."""
    prefix = id_or_prefix.replace("-", "") if isinstance(id_or_prefix, str) else ""
    if not PREFIX.fullmatch(prefix):
        try:
            return as_uuid(id_or_prefix)
        except NotFound:
            return None
    params = {
        "low": UUID(prefix.ljust(32, "0")),
        "high": UUID(prefix.ljust(32, "f")),
        "limit": CANDIDATES_MAX_COUNT,
    }
    gathered = await gather(target, lambda _, conn: run.rows(conn, statement, params))
    rows = {row["id"]: row for rows in gathered.check().results.values() for row in rows}
    if len(rows) > 1:
        candidates = "; ".join(
            f"{row['id']} ({row['op_kind']}, {row['state']}, {with_zone(row['submitted_at'])})"
            for row in rows.values()
        )
        raise ValidationError(
            f"several {noun}s begin with {id_or_prefix}: {candidates}",
            hint="give more characters of the id",
            details={"candidates": [str(operation_id) for operation_id in rows]},
        )
    if not rows:
        gathered.check_all(f"{noun} {id_or_prefix} may be there; try again later")
    return next(map(as_uuid, rows), None)


def by_short_id[**P, T](
    service: Callable[Concatenate[Databases, UUID, P], Awaitable[T]],
) -> Callable[Concatenate[Target, UUID | str, P], Awaitable[T]]:
    """Return a service that also accepts a connection and a short id."""

    async def call(
        target: Target, id_or_prefix: UUID | str, /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        return await service(
            as_databases(target), await resolve(target, id_or_prefix), *args, **kwargs
        )

    return call
