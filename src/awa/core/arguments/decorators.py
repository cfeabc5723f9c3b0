"""Find the validators and serializers of a pydantic model, which has no public way to list them.

If a version of pydantic stores them differently, each class counts as having all kinds. Awa then
takes its slower paths, and leaves the checks of fields to pydantic.
"""

from typing import Any, Final, NamedTuple

_KINDS: Final = (
    "validators",
    "root_validators",
    "field_validators",
    "model_validators",
    "field_serializers",
    "model_serializers",
    "computed_fields",
)


class Decorators(NamedTuple):
    """The decorated methods of a class."""

    has_any: bool = False
    has_model_validators: bool = False
    has_root_validators: bool = False  # in the style of pydantic 1
    reshapes: bool = False  # a model validator gets the input before its fields are read
    validated_fields: frozenset[str] = frozenset()  # "*" stands for all


_NONE: Final = Decorators()
_UNKNOWN: Final = Decorators(True, True, True, True, frozenset("*"))


def decorators_of(kind: type[Any]) -> Decorators:
    """Describe a model or a dataclass of pydantic. Other classes have no decorators."""
    if not hasattr(kind, "__pydantic_validator__"):
        return _NONE
    try:
        declared = kind.__pydantic_decorators__
        if not any(getattr(declared, name) for name in _KINDS):
            return _NONE
        of_fields = [*declared.field_validators.values(), *declared.validators.values()]
        return Decorators(
            has_any=True,
            has_model_validators=bool(declared.model_validators),
            has_root_validators=bool(declared.root_validators),
            reshapes=any(
                entry.info.mode != "after" for entry in declared.model_validators.values()
            ),
            validated_fields=frozenset(name for entry in of_fields for name in entry.info.fields),
        )
    except AttributeError:
        return _UNKNOWN
