"""The variants of a cause: errors with one fingerprint that may need different treatment.

A fingerprint ignores all numbers and quoted values, so `HTTP 503` and `HTTP 404` have the same. A
word that takes few values among many jobs is a code or a name, and one that takes many is an id.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

from typing_extensions import TypedDict

from awa.core.formatting import Count

VARIANTS_MAX_COUNT: Final = 8
ID: Final = "…"
_WORD: Final = re.compile(r"""((?<!\w)'[^']*'|"[^"]*"|\w+://\S+|\w+(?:[.:@+/-]\w+)*)""")


class Variant(TypedDict):
    """A message without its ids. `contains` is a part of it that no other variant has, or None."""

    error: str
    contains: str | None
    jobs: Count


def variants(messages: Iterable[tuple[str | None, float]], total: Count) -> list[Variant]:
    """Group messages, each with its weight, the largest group first. Empty if all are alike."""
    split = [(_WORD.split(message or ""), jobs) for message, jobs in messages]
    values: dict[int, set[str]] = defaultdict(set)
    for parts, _ in split:
        for index, part in enumerate(parts):
            values[index].add(part)
    all_jobs = sum(jobs for _, jobs in split)
    # With a value of its own for each job, a word is an id. Two jobs are too few to tell.
    most = min(VARIANTS_MAX_COUNT, max(2, all_jobs - 1))
    jobs_of: dict[str, float] = defaultdict(float)
    for parts, jobs in split:
        kept = (ID if len(values[index]) > most else part for index, part in enumerate(parts))
        jobs_of["".join(kept)] += jobs
    if len(jobs_of) < 2:
        return []
    return [
        {
            "error": error,
            "contains": _own_part(error, jobs_of),
            "jobs": Count(round(total.jobs * jobs / all_jobs), total.bound),
        }
        for error, jobs in Counter(jobs_of).most_common(VARIANTS_MAX_COUNT)
    ]


def _own_part(error: str, errors: Iterable[str]) -> str | None:
    others = [other for other in errors if other != error]
    own = [part for part in error.split(ID) if not any(part in other for other in others)]
    return max(own, key=len, default=None)
