"""The one function through which Awa's documents pass before somebody reads them.

The API, the console, exports, webhooks and the commands of viewers call `shown` on whatever they
send, so a new route or field is covered without knowing about secrets. Code that turns values into
a sentence has to call it first. See docs/internals/deployment.md#hidden-values.
"""

from collections.abc import Mapping
from typing import Any, Final, cast

from awa.core.json import loads, to_text
from awa.core.query.redaction.masking import MASKED, Mask, MaskedObject, hidden_in_output
from awa.core.query.redaction.stored_filters import masked_filter, masked_spec

# A stored record has one of these fields. Without one, a document repeats what the reader has sent.
_IDENTITIES: Final = frozenset({"id", "job_id", "callback_id", "name"})
_DATA: Final = frozenset({"args", "new_args", "metadata", "result", "progress", "payload"})
# Any function of the arguments can make these, and a digest would confirm a guess.
KEYS: Final = ("concurrency_key", "ordering_key", "unique_opts")
# These are texts without names, in records and in summaries of them.
_TEXTS: Final = frozenset({"error", "errors", "traceback", "contains", "tags"})
_DEPTH_MAX: Final = 20


def shown[T](document: T, mask: Mask | None = None) -> T:
    """Return a document without the hidden values of its records, or itself if it has none.

    `mask` defaults to the mask of the surrounding `masking` block.
    """
    mask = mask or hidden_in_output.get()
    return cast("T", _part(document, mask, _DEPTH_MAX)) if mask.names else document


def _part(part: Any, mask: Mask, levels: int) -> Any:
    if not (levels and part) or isinstance(part, MaskedObject):
        return part
    if isinstance(part, list):
        items = [_part(item, mask, levels - 1) for item in part]
        return part if all(new is old for new, old in zip(items, part, strict=True)) else items
    if not isinstance(part, dict):
        return part
    fields = {} if _IDENTITIES.isdisjoint(part) else _record(part, mask)
    for name in _TEXTS.intersection(part).difference(fields):
        fields[name] = mask.urls(_part(part[name], mask, levels - 1))
    for name, value in part.items():
        if value and isinstance(value, (dict, list)) and name not in fields:
            fields[name] = _part(value, mask, levels - 1)
    return part if all(new is part[name] for name, new in fields.items()) else part | fields


def _record(record: Mapping[str, Any], mask: Mask) -> dict[str, Any]:
    """Return the fields of a record that can have secrets, as they are shown."""
    fields, hidden = mask.fields(record, _DATA | {"error"} if "callback_id" in record else _DATA)
    has_secrets = not hidden.isdisjoint({"args", "metadata"})
    if "filter" in record:
        fields["filter"] = masked_filter(record["filter"], mask)
    if "spec" in record:
        fields["spec"] = masked_spec(record["spec"], mask)
    if isinstance(changes := record.get("changes"), dict):  # of a purged operation
        fields["changes"] = changes | _record(changes, mask)
    if _old_args(record) is not None:
        fields["before"] = {"args": to_text(_masked_old_args(record, mask)[0])}
    has_key = isinstance(record.get("concurrency"), dict)
    if has_key and (has_secrets or _may_have_had_secrets(record, mask)):
        fields["concurrency"] = record["concurrency"] | {"key": MASKED}
    if has_secrets:
        fields |= {name: MASKED for name in KEYS if record.get(name) is not None}
    return fields


def _old_args(record: Mapping[str, Any]) -> str | None:
    """Return the text of the arguments that an edit keeps for its undo."""
    before = record.get("before")
    text = before.get("args") if isinstance(before, dict) else None
    return text if isinstance(text, str) else None


def _masked_old_args(operation: Mapping[str, Any], mask: Mask) -> tuple[Any, bool]:
    spec = operation.get("spec")
    mask = mask.with_renames(spec.get("rename") if isinstance(spec, dict) else None)
    try:
        return mask.value(loads(_old_args(operation) or "null"))
    except ValueError:  # too deep, or a number that Python can't represent
        return MASKED, True


def _may_have_had_secrets(job: Mapping[str, Any], mask: Mask) -> bool:
    """Return whether the arguments weren't read, or an edit has removed a secret from them."""
    is_omitted = isinstance(job.get("args"), dict) and "_awa_omitted" in job["args"]
    operations = job["operations"] if isinstance(job.get("operations"), list) else ()
    # The edit of a single job doesn't keep the old arguments.
    is_edited = job.get("was_edited") is True
    return (
        is_omitted
        or is_edited
        or any(_masked_old_args(operation, mask)[1] for operation in operations)
    )
