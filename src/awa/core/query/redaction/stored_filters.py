"""Hide secrets in the stored filters and specs of operations and rules."""

from typing import Any

from awa.core.db.run import Row
from awa.core.errors import ValidationError
from awa.core.query.json_path import keys_named
from awa.core.query.paths import PATH_FIELDS
from awa.core.query.redaction.hidden_paths import may_test_hidden_value
from awa.core.query.redaction.masking import (
    MASKED,
    Mask,
    hidden_in_output,
    may_search_anywhere,
)


def mask_filters(operations: list[Row]) -> list[Row]:
    """Hide secrets in the filter and the spec of each row, and return the rows."""
    mask = hidden_in_output.get()
    for row in operations if mask.names else ():
        row["filter"] = masked_filter(row["filter"], mask)
        if "spec" in row:
            row["spec"] = masked_spec(row["spec"])
    return operations


def has_hidden_values(stored: Any) -> bool:
    """Return whether `mask_filters` would hide a part of this filter from the current reader."""
    mask = hidden_in_output.get()
    return bool(mask.names and masked_filter(stored, mask) != stored)


def masked_filter(stored: Any, mask: Mask) -> Any:
    """Return a stored filter with hidden secrets."""
    if not isinstance(stored, dict):  # submitted with SQL, and too deep to parse
        return {"args_contains": MASKED} if isinstance(stored, str) else stored
    masked = dict(stored)
    if isinstance(excluded := masked.get("exclude"), list):
        masked["exclude"] = [masked_filter(part, mask) for part in excluded]
    elif excluded is not None:  # invalid, and submitted with SQL
        masked["exclude"] = MASKED
    if "args_contains" in masked:
        masked["args_contains"] = mask.value(masked["args_contains"])[0]
    if "anywhere" in masked and not may_search_anywhere.get():
        masked["anywhere"] = MASKED
    if names_hidden_key(mask, masked.get("args_match")):
        masked["args_match"] = f'"{MASKED}"'
    for name, source in PATH_FIELDS.items():
        listed = masked.get(name)
        if isinstance(listed, list):
            masked[name] = [_masked_values(part, source, mask) for part in listed]
        elif listed is not None:
            masked[name] = _masked_values(listed, source, mask)
    cleaned: dict[str, Any] = mask.urls(masked)
    return cleaned


def _masked_values(listed: Any, source: str, mask: Mask) -> Any:
    if isinstance(listed, dict) and may_test_hidden_value(mask, source, listed):
        return {"path": listed.get("path"), "values": [MASKED]}
    return listed


def masked_spec(spec: Any, mask: Mask | None = None) -> Any:
    """Return a spec with hidden secrets in its tags, its signal, or the arguments that it sets."""
    mask = mask or hidden_in_output.get()
    if not isinstance(spec, dict):  # submitted with SQL, and too deep to parse
        return mask.value(spec)[0]
    if "tags" in spec:
        spec = spec | {"tags": mask.urls(spec["tags"])}
    if "payload" in spec:  # the name of a signal counts as the name of a field
        is_hidden = mask.hides(str(spec.get("name")))
        spec = spec | {"payload": MASKED if is_hidden else mask.value(spec["payload"])[0]}
    return spec | {"set": mask.value(spec["set"])[0]} if "set" in spec else spec


def names_hidden_key(mask: Mask, predicate: object) -> bool:
    try:
        return predicate is not None and any(map(mask.hides, keys_named(str(predicate))))
    except ValidationError:
        return True  # it could read any key
