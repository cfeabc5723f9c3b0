"""The request to serve all queues, which travels to the worker as an item of its list of queues."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from awa.core.checks import check_queue
from awa.core.errors import invalid_field

# The label of the slots that the other queues share, in metrics, the log and lists of workers.
OTHER_QUEUES: Final = "*"
EXCEPTIONS_MAX_COUNT: Final = 1_000


class AllQueues(NamedTuple):
    """Also serve the queues that aren't named or excepted. `slots` is None for the default."""

    slots: int | None
    exceptions: tuple[str, ...] = ()


def with_all_queues(
    queues: Iterable[Any], all_queues: bool, slots: int | None, except_queues: Iterable[str] | None
) -> list[Any]:
    """Return the queues of a worker with its options for serving all queues."""
    if not isinstance(all_queues, bool):
        raise invalid_field("all_queues", f"expected True or False, got {all_queues!r}")
    if slots is not None and not all_queues:
        raise invalid_field("all_queues_slots", "requires all_queues=True")
    exceptions = () if except_queues is None else check_exceptions(except_queues, "except_queues")
    if exceptions and not all_queues:
        raise invalid_field("except_queues", "requires all_queues=True")
    return [*queues, AllQueues(slots, exceptions)] if all_queues else list(queues)


def check_exceptions(patterns: object, field: str) -> tuple[str, ...]:
    """Return the patterns of excepted queues in order, without duplicates."""
    if isinstance(patterns, str | bytes | Mapping) or not isinstance(patterns, Iterable):
        raise invalid_field(field, f"expected a list such as ['sms', 'tenant-*'], got {patterns!r}")
    checked = tuple(dict.fromkeys(check_queue(pattern, field=field) for pattern in patterns))
    if len(checked) > EXCEPTIONS_MAX_COUNT:
        raise invalid_field(
            field, f"at most {EXCEPTIONS_MAX_COUNT:,} patterns, got {len(checked):,}"
        )
    return checked
