"""Describe what an operation has left: unchecked jobs, and the remaining values of an erasure."""

from typing import Final, TypeAlias, TypedDict

from awa.batch.kinds.erase import Erase
from awa.batch.request import unchecked
from awa.batch.rows import Operation
from awa.core.units.formatting import quantity

VALUES_MAX_COUNT: Final = 100
NAMES_MAX_COUNT: Final = 10
COPY: Final = "copy"
SHARED: Final = "shared"
UNSEARCHED: Final = "unsearched"


class Occurrences(TypedDict):
    """The number of records that still have an erased value, and the first of their names."""

    count: int
    names: list[str]


Remains: TypeAlias = dict[str, Occurrences]
"""The occurrences in each place, such as "job" or "rule"."""

_NEXT_STEPS: Final = {
    "job": "Check them, and to erase them too, select them by id.",
    "rule": "An active rule loses its values when it ends. Reasons stay.",
    "operation": "An active operation loses its values when it ends. Purge the others.",
    "schedule": (
        "`awa cron list` shows the full names. If your code declares such a schedule, change that "
        "first. Then use: awa cron remove NAME"
    ),
    "queue": "It is in the name, or in the reason of a pause.",
    "revocation": "Revoked Celery stamps expire after three hours.",
    "event": "The timeline keeps reasons and names of schedules for a year.",
}
_GAPS: Final = {
    UNSEARCHED: f"Other jobs weren't searched, because there are over {VALUES_MAX_COUNT} values.",
    "locked": "Jobs of the kind celery.join_chord were locked, and may have erased arguments.",
}


def sentences(operation: Operation) -> list[str]:
    """Return what to say below the totals of an operation."""
    messages = unchecked.warnings(operation.get("unchecked"))
    parts = operation.get("databases") or {"": operation}
    for name, part in parts.items():
        if part.get("remains") is not None:
            messages += [
                f"{name}: {text}" if name else text for text in _of_erasure(part["remains"])
            ]
    return messages


def has_left_jobs(operation: Operation) -> bool:
    """Return whether an erasure has ended without some jobs that have its data, or may have it."""
    if operation["op_kind"] != Erase.name:
        return False
    already_gone = operation["totals"].get("skipped", {}).get("not_found", 0)
    return bool(
        operation["state"] != "completed"
        or operation["skipped"] > already_gone
        or operation["arrived_later"]
        or operation["unchecked"]
        or {"job", COPY, "locked"}.intersection(operation["remains"] or ())
    )


def merged(parts: list[Remains]) -> Remains | None:
    """Return the remains of all databases of a fleet."""
    totals: Remains = {}
    for place, entry in (pair for part in parts for pair in part.items()):
        total = totals.setdefault(place, {"count": 0, "names": []})
        total["count"] += entry["count"]
        total["names"] = list(dict.fromkeys(total["names"] + entry["names"]))[:NAMES_MAX_COUNT]
    return totals if parts else None


def _of_erasure(remains: Remains) -> list[str]:
    messages = []
    for place, next_step in _NEXT_STEPS.items():
        if entry := remains.get(place):
            where = quantity(entry["count"], place)
            messages.append(f"An erased value still occurs in {where}{_names(entry)}. {next_step}")
    if entry := remains.get(COPY):
        messages.append(
            f"A rerun has copied erased data into {quantity(entry['count'])}{_names(entry)}. "
            "To erase the copies too, select them by id."
        )
    if entry := remains.get(SHARED):
        messages.append(
            f"The same value occurs in {quantity(entry['count'], 'record')} of others, such as an "
            "amount in their jobs or schedules. To check the jobs, search with anywhere:VALUE."
        )
    messages += [text for place, text in _GAPS.items() if place in remains]
    return messages or [
        "The erased values occur in no other job, rule, operation, schedule or event."
    ]


def _names(entry: Occurrences) -> str:
    more = " and others" if entry["count"] > len(entry["names"]) else ""
    return f": {', '.join(entry['names'])}{more}" if entry["names"] else ""
