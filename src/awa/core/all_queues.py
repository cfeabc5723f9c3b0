"""The request to serve all queues, which travels to the worker as an item of its list of queues."""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from awa.core.errors import invalid_field

# The label of the slots that the other queues share, in metrics, the log and lists of workers.
OTHER_QUEUES: Final = "*"


class AllQueues(NamedTuple):
    """Also serve the queues that aren't named, with this many slots. None means the default."""

    slots: int | None


def with_all_queues(queues: Iterable[Any], all_queues: bool, slots: int | None) -> list[Any]:
    """Return the queues of a worker with its options `all_queues` and `all_queues_slots`."""
    if not isinstance(all_queues, bool):
        raise invalid_field("all_queues", f"expected True or False, got {all_queues!r}")
    if slots is not None and not all_queues:
        raise invalid_field("all_queues_slots", "requires all_queues=True")
    return [*queues, AllQueues(slots)] if all_queues else list(queues)
