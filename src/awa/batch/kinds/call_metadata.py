"""Find the edits that conflict with what a job's metadata records about its arguments.

An edit doesn't change the metadata. Any program can write it, so it may have any shape.
"""

from typing import Any

from awa.core.arguments.celery_types import with_types
from awa.core.errors import ValidationError
from awa.core.json import loads
from awa.core.tasks.mismatches import CallForm, Path


def fits_types(args: Any, form: CallForm) -> bool:
    """Return whether Celery's worker can give the arguments their recorded types."""
    try:
        with_types(args, form.types)
    except ValidationError, KeyError, AttributeError:  # the last two for malformed types
        return False
    return True


def types_at(form: CallForm, path: Path) -> object:
    """Return the types that a Celery job records for a value, or None."""
    types = form.types
    for name in path:
        match types:
            case [of_all_items]:
                types = of_all_items
            case dict():
                types = types.get(name)
            case _:
                return None
    return types


def details_at(form: CallForm, path: Path) -> object:
    """Return what `core/arguments/details.py` has recorded for a value, or None."""
    details = form.shape.get("details") if isinstance(form.shape, dict) else None
    for name in path:
        match details:
            case {"parts": dict(parts)}:
                details = parts.get(name)
            case _:
                return None
    return details


def overridden_names(form: CallForm) -> set[str]:
    """Return the arguments that a handler reads from the metadata; see `Signature.keyed_form`."""
    match form.shape:
        case {"exact": str(text)}:
            try:
                values = loads(text)
            except ValueError:  # the job fails with or without the edit
                return set()
            return set(values) if isinstance(values, dict) else set()
    return set()
