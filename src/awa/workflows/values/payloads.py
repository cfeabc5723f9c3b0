"""Describe the payload of a signal. Its sender doesn't know the type that the workflow reads."""

import dataclasses
import json
from contextlib import suppress
from datetime import datetime
from typing import Any

import pydantic
from pydantic_core import from_json, to_json

from awa.core.arguments.changed_values import are_equal
from awa.core.arguments.details import details_of, is_model
from awa.core.arguments.field_paths import at_place
from awa.core.arguments.unset import Keys, nested_parts
from awa.core.engine.working.results import encode_result
from awa.workflows.values.exact import classes_of, has_classes
from awa.workflows.values.storing import ClassChanged, reader_of


def payload_classes(payload: object, text: bytes) -> str | None:
    """Return the classes of a signal's payload, followed by its details in one word."""
    if not has_classes(payload):
        return None
    details = {} if isinstance(payload, datetime) else details_of(payload, payload)
    if omitted := _omitted_keys(payload, from_json(text)):
        details["omitted"] = omitted
    word = json.dumps(details, separators=(",", ":")).replace(" ", "\\u0020")
    return f"{classes_of(payload)} {word}" if details else classes_of(payload)


def _omitted_keys(value: object, document: Any) -> Keys | None:
    """Return the keys that each model in a value leaves out when it is read as its own class."""
    if is_model(value):
        with suppress(ValueError):  # pydantic can't use the class
            return reader_of(type(value)).omitted_keys(value, to_json(document))
    parts = nested_parts(value, document)
    return {key: keys for key, part, inner in parts if (keys := _omitted_keys(part, inner))}


def change_in_json(value: object) -> str | None:
    """Describe a model or dataclass in a value that its own JSON doesn't restore."""
    if isinstance(value, list | tuple | dict):
        parts = value.values() if isinstance(value, dict) else value
        return next(filter(None, map(change_in_json, parts)), None)
    if is_model(value) or dataclasses.is_dataclass(value):
        # The receiver reports a value that is invalid, or whose class pydantic can't use.
        with suppress(ValueError, pydantic.PydanticUserError):
            reader = reader_of(type(value))
            text = encode_result(value)
            omitted = reader.omitted_keys(value, text)
            try:
                reader.describe(value, text, omitted)
            except ClassChanged as change:
                if not are_equal(value, reader.read(text, omitted)):
                    name = type(value).__name__
                    return f"its {name} would change in JSON{at_place(change.place)}"
    return None
