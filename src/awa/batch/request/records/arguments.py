"""Show arguments in previews and items, with hidden secrets."""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

from awa.core.db.run import Connection, Row
from awa.core.json import loads
from awa.core.query.redaction import copies
from awa.core.query.redaction.marks import texts_in
from awa.core.query.redaction.masking import DEPTH_MAX, MASKED, Mask, hidden_in_output

CHANGES_MAX_COUNT: Final = 20
# The fields of a job, and of its `before` and `after`, that can repeat its secrets.
_REPEATING: Final = frozenset({"args", "new_args", "tags", "with_tags", "without_tags"})


async def shown_sample(
    conn: Connection,
    jobs: list[Row],
    renames: object,
    *,
    spec: Row | None = None,
    id_field: str = "id",
) -> list[Row]:
    """Return the jobs of a preview. Those with `new_args` also get the list of their `changes`."""
    mask = hidden_in_output.get().with_renames(renames)
    secrets = await copies.secrets_of(conn, (job[id_field] for job in jobs), mask)
    for job in jobs:
        args = mask.value(job.get("args"))[0]
        guesses = set(texts_in(spec)).difference(texts_in([args, job.get("tags")]))
        # An undo can bring back a secret that the job no longer has.
        restored = None if spec and spec.get("set") else job.get("new_args")
        hide = partial(secrets.hide_in, job[id_field], other_args=restored, guesses=guesses)
        if "new_args" in job:
            old = {"before": job["args"]}
            new = {"after": job["new_args"]}
            changes = () if job["new_args"] is None else _changes(mask, (), old | new, {})
            job["changes"] = [
                hide(change) | {"path": mask.text(change["path"])}
                for change in islice(changes, CHANGES_MAX_COUNT)
            ]
            job["new_args"] = mask.value(job["new_args"])[0]
        if "args" in job:
            job["args"] = args
        for fields in filter(None, (job, job.get("before"), job.get("after"))):
            fields.update(hide(_repeating(fields)))
    return jobs


async def shown_items(conn: Connection, items: list[Row]) -> list[Row]:
    """Return the items of an operation, with the old arguments of edited jobs as values."""
    mask = hidden_in_output.get().with_renames(items[0]["renames"] if items else None)
    for item in items:
        del item["renames"]
    old_values = {item["job_id"]: item["before"] for item in items if _repeating(item["before"])}
    secrets = await copies.secrets_of(conn, old_values, mask)
    for job_id, before in old_values.items():
        old_args = None
        if isinstance(before.get("args"), str):
            old_args = _parsed(before["args"])
            before["args"] = mask.value(old_args)[0]
        before.update(secrets.hide_in(job_id, _repeating(before), old_args))
    return items


def _repeating(fields: object) -> Row:
    if not isinstance(fields, dict):
        return {}
    return {name: fields[name] for name in _REPEATING.intersection(fields)}


def _changes(mask: Mask, path: tuple[str, ...], sides: Row, holders: Row) -> Iterator[Row]:
    """Yield the paths whose values differ. `before` or `after` is missing if the field is."""
    old = sides.get("before")
    new = sides.get("after")
    is_open = len(path) < DEPTH_MAX and not any(map(mask.hides, path))
    if is_open and isinstance(old, dict) and isinstance(new, dict):
        for name in old | new:
            inner = {side: value[name] for side, value in sides.items() if name in value}
            yield from _changes(mask, (*path, name), inner, sides)
    elif len(sides) == 1 or old != new or type(old) is not type(new):
        name = ".".join(path)
        shown = {
            side: _field(mask, path, holders[side]) if path else mask.value(value)[0]
            for side, value in sides.items()
        }
        yield {"path": name, **shown}


def _field(mask: Mask, path: tuple[str, ...], holder: Row) -> Any:
    name = ".".join(path)
    if mask.hides_field(path[-1], holder):
        return MASKED
    (value,) = mask.value({name: holder[path[-1]]})[0].values()
    return value


def _parsed(text: str) -> Any:
    try:
        return loads(text)
    except ValueError:  # too deep, or a number that Python can't represent
        return text
