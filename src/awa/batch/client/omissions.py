"""Warn a program about the jobs that its operation leaves out, as the command line does."""

from typing import Any, Final

from awa.batch import kinds
from awa.batch.preview.preview import preview
from awa.batch.request.records.parts import stopped
from awa.batch.rows import Operation
from awa.core.errors import TooSlow, ValidationError
from awa.core.query.advising import remarks
from awa.core.units.formatting import quantity
from awa.toolkit.fleet import Target

COUNT_MAX_MS: Final = 2_000


def reported(operation: Operation) -> Operation:
    """Add a warning if some databases of a fleet lack the operation, and log all warnings."""
    warnings = list(operation.get("warnings", ()))
    if operation.get("missing") and stopped(operation) not in ("cancelled", "undone"):
        warnings.append(
            f"The operation wasn't submitted to {', '.join(operation['missing'])}, so no job "
            f"changes there. To submit the missing parts, call "
            f"fleet.submit_missing_parts('{operation['id']}')."
        )
    return remarks.logged(remarks.added(operation, warnings))


async def about_dead_letters(target: Target, op_kind: str, filter: Any) -> list[str]:
    """Return a warning if the filter matches dead letters, and this kind skips them."""
    other_kind = kinds.get(op_kind).for_dead_letters
    if other_kind is None:
        return []
    advice = f"which this leaves out. For dead letters, call bulk.{other_kind}."
    try:
        letters = await preview(target, other_kind, filter, {}, max_ms=COUNT_MAX_MS)
    except ValidationError:  # the filter names a state that dead letters don't have
        return []
    except TooSlow:
        return [f"The search may match dead letters, {advice}"]
    count = letters["total_matched"]
    return [f"The search also matches {quantity(count, 'dead letter')}, {advice}"] if count else []
