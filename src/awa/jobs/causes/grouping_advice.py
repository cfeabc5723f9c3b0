"""Suggest values to count jobs by, and explain a count that has found none."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import Final

from awa.core.context import KEY as CONTEXT_KEY
from awa.core.db.run import Row
from awa.core.errors import TooSlow, ValidationError
from awa.core.query.advising import history, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.paths import METADATA_FIELDS, NOUNS, is_internal
from awa.core.query.redaction.masking import Mask
from awa.jobs import fleet
from awa.jobs.causes import groups
from awa.jobs.context_values import leaves
from awa.toolkit.fleet import Target

OFFERED_MAX_NAMES: Final = 6
EXAMPLE_JOBS: Final = 50
_POSITIONAL: Final = (
    "The values are hidden, because a positional argument may be a secret. Admins can see them."
)


async def about_groups(
    target: Target,
    job_filter: JobFilter,
    counts: groups.Groups,
    *,
    mask: Mask,
    without: Collection[str],
) -> list[str]:
    """Return the warnings of a count. `without` names databases that are unreachable."""
    coverage = await history.coverage(target, job_filter, without=without)
    if not counts["items"]:
        return [*await remarks.about(target, job_filter, without=without), *coverage]
    warnings = [*job_filter.warnings(), *coverage]
    by = counts["by"]
    if counts["values"] > 1 or counts["items"][0]["value"] is not None or by in groups.NAMED:
        return warnings + ([_POSITIONAL] if groups.is_positional(by, mask) else [])
    source, _, path = by.partition(":")
    if source == "tag":
        missing = f"a tag that starts with {path}:"
    else:
        missing = f"a text, number or boolean as the {NOUNS[source]} {path}"
    warning = f"None of the counted jobs has {missing}."
    with suppress(TooSlow):  # the warning is useful without names
        page = await fleet.list_jobs(target, job_filter, limit=EXAMPLE_JOBS, cursor=None, mask=mask)
        if names := names_in(page.rows, mask, only_metadata=source in METADATA_FIELDS.values()):
            warning += f" They can be counted by {', '.join(names)}."
    return [*warnings, warning]


def names_in(jobs: Sequence[Row], mask: Mask, *, only_metadata: bool = False) -> list[str]:
    """Return the most common names in some jobs, as values of `by`."""
    names_of = _metadata_names if only_metadata else _names
    common = Counter(by for job in jobs for by in names_of(job))
    offered = []
    for by, _ in common.most_common(2 * OFFERED_MAX_NAMES):
        try:
            offered.append(groups.check_by(by, mask))
        except ValidationError:
            continue  # hidden, or a name that can't be written as a path
    return offered[:OFFERED_MAX_NAMES]


def _metadata_names(job: Row) -> Iterator[str]:
    for keys, _ in leaves(job["metadata"]):
        if not keys:
            continue
        if keys[0] == CONTEXT_KEY:
            yield f"context:{'.'.join(keys[1:])}"
        elif not is_internal("meta", path := ".".join(keys)):
            yield f"meta:{path}"


def _names(job: Row) -> Iterator[str]:
    yield from (by for by in _metadata_names(job) if by.startswith("context:"))
    yield from (f"tag:{tag.partition(':')[0]}" for tag in job["tags"] if ":" in tag)
    if isinstance(job["args"], dict) and "_awa_omitted" not in job["args"]:
        for name, value in job["args"].items():
            inner = value.items() if isinstance(value, dict) else [(None, value)]
            for key, leaf in inner:
                if isinstance(leaf, str | int | float) and "." not in f"{name}{key}":
                    yield f"arg:{name}" if key is None else f"arg:{name}.{key}"
