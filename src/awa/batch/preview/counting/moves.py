"""What differs for jobs that change their queue: its settings and its workers.

Every column of `awa.queue_meta` is compared, so a new setting appears here by itself.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from awa.batch.request.consequences.change import Change
from awa.batch.rows import Difference, Move
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import quantity, rate_words

KINDS_MAX_COUNT: Final = 3
_NONE: Final = "none"


@dataclass(frozen=True, slots=True)
class _Setting:
    """The wording of a column. A queue that was never configured has null in all columns."""

    label: str
    words: Callable[[Row], object]
    is_lifted: Callable[[Row, Row], object] = lambda _old, _new: False
    """True if the new queue lets jobs start that the old one holds back, or can't run them."""


def _allows_more_starts(old: Row, new: Row) -> bool:
    """Compare within the old period, because 6,000 an hour can all start in one minute."""
    if not (old["rate_limit"] and new["rate_limit"]):
        return bool(old["rate_limit"])
    periods = math.ceil(old["rate_period_s"] / new["rate_period_s"])
    return bool(new["rate_limit"] * periods > old["rate_limit"])


_SETTINGS: Final = {
    "paused": _Setting(
        "paused",
        lambda queue: "yes" if queue["paused"] else "no",
        lambda old, new: old["paused"] and not new["paused"],
    ),
    "rate_limit": _Setting(
        "rate limit",
        lambda queue: (
            rate_words(queue["rate_limit"], queue["rate_period_s"])
            if queue["rate_limit"]
            else _NONE
        ),
        _allows_more_starts,
    ),
    "max_running": _Setting(
        "running limit",
        lambda queue: f"{queue['max_running']:,} at once" if queue["max_running"] else _NONE,
        lambda old, new: (new["max_running"] or math.inf) > (old["max_running"] or math.inf),
    ),
    "dlq_enabled": _Setting(
        "dead letters", lambda queue: "kept" if queue["dlq_enabled"] else "not kept"
    ),
    "enqueue_shards": _Setting("shards", lambda queue: queue["enqueue_shards"] or 1),
}
_NOT_COMPARED: Final = frozenset(
    {"queue", "description", "created_at", "paused_by", "paused_at", "paused_reason"}
    | {"rate_period_s"}  # a part of the rate limit
)


async def read(conn: Connection, change: Change, groups: Sequence[Row] = ()) -> list[Move]:
    """Compare the old and the new queues of the rows of `counting/groups`."""
    routes: dict[tuple[str, str], list[Row]] = defaultdict(list, _routes_of_rule(change))
    for group in groups:
        if group["new_queue"] != group["queue"] and group["new_timing"]:
            routes[group["queue"], group["new_queue"]].append(group)
    if not routes:
        return []
    names = list({name for route in routes for name in route})
    queues = {
        queue["name"]: queue for queue in await run.rows(conn, "counting/queues", {"names": names})
    }
    return _ordered(_move(queues[old], queues[new], moved) for (old, new), moved in routes.items())


def _routes_of_rule(change: Change) -> dict[tuple[str, str], list[Row]]:
    """Return the routes from the queues that a rule names, even if they are empty now."""
    target = getattr(change.spec, "queue", None)
    if not (change.is_rule and change.filter and target):
        return {}
    named = (change.filter.queue, *(change.filter.queues or ()))
    return {(queue, target): [] for queue in named if queue and queue != target}


def _move(old: Row, new: Row, groups: Sequence[Row]) -> Move:
    kinds = {group["kind"] for group in groups}
    workers = _Setting(
        "workers",
        lambda queue: _workers(_serving(queue, kinds), kinds),
        lambda _, new: _lack_a_kind(_serving(new, kinds), kinds),
    )
    others = sorted(old.keys() - {"name", "workers", *_SETTINGS, *_NOT_COMPARED})
    settings = _SETTINGS | {name: _plain(name) for name in others} | {"workers": workers}
    differences: list[Difference] = [
        {
            "setting": name,
            "label": setting.label,
            "before": str(setting.words(old)),
            "after": str(setting.words(new)),
            "is_lifted": bool(setting.is_lifted(old, new)),
        }
        for name, setting in settings.items()
        if setting.words(old) != setting.words(new)
    ]
    return {
        "from_queue": old["name"],
        "to_queue": new["name"],
        "jobs": sum(group["jobs"] for group in groups),
        "differences": differences,
    }


def _plain(column: str) -> _Setting:
    label = column.replace("_", " ")
    return _Setting(label, lambda queue: "not set" if queue[column] is None else queue[column])


def _serving(queue: Row, kinds: set[str]) -> list[list[str] | None]:
    """Return the kinds of each worker that names a queue, or would serve it for these kinds."""
    return [
        worker["kinds"]
        for worker in queue["workers"]
        if worker["is_named"] or not kinds or kinds.intersection(worker["kinds"])
    ]


def _lack_a_kind(workers: Sequence[list[str] | None], kinds: Collection[str]) -> bool:
    return bool(workers) and any(
        all(worker_kinds is not None and kind not in worker_kinds for worker_kinds in workers)
        for kind in kinds
    )


def _workers(workers: Sequence[list[str] | None], kinds: Collection[str]) -> str:
    """Describe workers by the kinds that each knows, which is None if it hasn't reported them."""
    lacking = [
        lacks
        for worker_kinds in workers
        if worker_kinds is not None and (lacks := set(kinds) - set(worker_kinds))
    ]
    if not lacking:
        return f"{len(workers):,}" if workers else _NONE
    unknown = sorted(set.union(*lacking))
    names = " or ".join(unknown[:KINDS_MAX_COUNT])
    if more := unknown[KINDS_MAX_COUNT:]:
        names += f" or {quantity(len(more), 'other kind')}"
    subject = "which" if len(lacking) == len(workers) else f"of which {len(lacking):,}"
    verb = "doesn't" if len(lacking) == 1 else "don't"
    return f"{len(workers):,}, {subject} {verb} know {names}"


def added_up(parts: Mapping[str, Sequence[Move]]) -> list[Move]:
    """Return the moves of a fleet. Databases share a move if they have the same differences."""
    totals: dict[str, Move] = {}
    for name, moves in parts.items():
        for move in moves:
            empty: Move = move | {"jobs": 0, "databases": []}
            total = totals.setdefault(repr(empty), empty)
            total["jobs"] += move["jobs"]
            total["databases"].append(name)
    return _ordered(totals.values())


def _ordered(moves: Iterable[Move]) -> list[Move]:
    """Put the moves that matter first, because people see only a few."""

    def rank(move: Move) -> tuple[bool, bool, int, str, str]:
        is_safe = not any(row["is_lifted"] for row in move["differences"])
        is_same = not move["differences"]
        return is_safe, is_same, -move["jobs"], move["from_queue"], move["to_queue"]

    return sorted(moves, key=rank)
