"""Find the fields of a stored result that JSON has emptied.

Pydantic reads a field that is annotated as plain `BaseModel` as an instance of that base class,
without any content. Journals of open workflows may have such results.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

import pydantic

from awa.core.arguments.details import fields_of, parts_of
from awa.core.arguments.field_paths import PLACE_MAX_LEVELS, place_at
from awa.workflows.values.annotation import Annotation


class EmptyModel(NamedTuple):
    """An empty model in a field of a value."""

    place: str  # such as `choices.0.parsed`
    owners: frozenset[str]  # the names of the models and dataclasses around it


def empty_models(annotation: Annotation, value: object) -> Iterator[EmptyModel]:
    """Yield the empty models in the fields of a value that was read with this annotation."""

    def search(part: object, path: tuple[Any, ...], owners: frozenset[str]) -> Iterator[EmptyModel]:
        if type(part) is pydantic.BaseModel:
            if any(key in annotation.field_names for key in path):
                yield EmptyModel(place_at(iter(path)), owners)
        elif len(path) < PLACE_MAX_LEVELS:
            if fields_of(part) is not None:
                owners |= {type(part).__name__}
            for key, inner in parts_of(part).items():
                yield from search(inner, (*path, key), owners)

    if annotation.has_base_model:
        yield from search(value, (), frozenset())
