"""Warn about the pauses and limits that jobs leave with their queue."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from awa.batch.rows import Move
from awa.core.query.advising import remarks
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, coded

WARNINGS_MAX_COUNT: Final = 10
_LIFTED: Final = {
    "paused": "This takes {jobs} out of the paused queue {from_queue}. {to_queue} isn't paused.",
    "rate_limit": "This takes {jobs} out of the rate limit of {from_queue} ({before}).",
    "max_running": "This takes {jobs} out of the limit on running jobs of {from_queue} ({before}).",
    "workers": (
        "Jobs from {from_queue} can't run, because no worker of {to_queue} knows their kind."
    ),
}


def warnings(moves: Iterable[Move]) -> list[str]:
    """Warn about the pauses and limits that jobs leave, and about workers that can't run them."""
    texts = [text for move in moves for text in _lifted(move)]
    if more := texts[WARNINGS_MAX_COUNT:]:
        texts[WARNINGS_MAX_COUNT:] = [f"Other pauses and limits that jobs leave: {len(more):,}."]
    return coded(Code.LIFTED_SETTING, texts)


def _lifted(move: Move) -> Iterator[str]:
    where = remarks.database_label(move.get("databases", ()), "in total")
    jobs = quantity(move["jobs"]) if move["jobs"] else "jobs"
    for difference in move["differences"]:
        if difference["is_lifted"]:
            warning = _LIFTED[difference["setting"]]
            sentence = where + warning.format_map({**move, **difference, "jobs": jobs})
            yield Coded(Code.LIFTED_SETTING, sentence, jobs=move["jobs"])


def sentences(moves: Sequence[Move]) -> list[str]:
    """Return the warnings and the differences, for a change that has no preview."""
    return warnings(moves) + [
        f"The queues {move['from_queue']} and {move['to_queue']} differ: "
        + "; ".join("{label}: {before} -> {after}".format_map(row) for row in move["differences"])
        + "."
        for move in moves
        if move["differences"]
    ]
