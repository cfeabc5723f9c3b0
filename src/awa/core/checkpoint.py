"""Separate a handler's checkpoint from the metadata with which its job was enqueued.

The metadata keeps a note with the keys that handlers have `added`, and with the first values of
those that they have `replaced`. So a copy of the job can start from the beginning.
`awa.copy_metadata` reads the same note.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from awa.core.job import CHECKPOINT_KEY


def noted(metadata: Mapping[str, Any], changed: Iterable[str]) -> dict[str, Any]:
    """Return the updated note as a metadata entry, or {} if it already covers these keys."""
    added, replaced = _note_in(metadata)
    if not (new := set(changed).difference(added, replaced)):
        return {}
    note = {
        "added": [*added, *sorted(new - metadata.keys())],
        "replaced": replaced | {key: metadata[key] for key in new & metadata.keys()},
    }
    return {CHECKPOINT_KEY: note}


def without_checkpoint(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Return metadata as it was before a handler changed it."""
    added, replaced = _note_in(metadata)
    dropped = {*added, CHECKPOINT_KEY}
    return {key: value for key, value in metadata.items() if key not in dropped} | replaced


def is_changed(metadata: Mapping[str, Any], changes: Mapping[str, Any]) -> bool:
    """Return whether an attempt's changes of the metadata give its checkpoint another value."""
    added, replaced = _note_in({**metadata, **changes})
    saved = changes.keys() & {*added, *replaced}
    return any(key not in metadata or metadata[key] != changes[key] for key in saved)


def _note_in(metadata: Mapping[str, Any]) -> tuple[list[str], dict[str, Any]]:
    match metadata.get(CHECKPOINT_KEY):
        case {"added": list(added), "replaced": dict(replaced)}:
            return list(map(str, added)), replaced
    return [], {}
