"""Read the annotations of the application's code.

They may name something that is defined later, or imported only for type checkers. `__annotations__`
and `inspect.signature` then raise NameError. Here, such a name becomes a `ForwardRef`.
They may also be aliases from a `type` statement, which `typing` doesn't look into.
"""

import inspect
from annotationlib import Format, call_evaluate_function, get_annotations
from collections.abc import Callable
from typing import Any, Final, TypeAliasType, TypeVar, Union, get_args, get_origin

IMPORT_HINT: Final = "import the type at run time, not only under TYPE_CHECKING"


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def annotations_of(definition: Callable[..., Any]) -> dict[str, Any]:
    return get_annotations(definition, format=Format.FORWARDREF)


def unaliased(hint: Any) -> Any:
    """Return the type that an alias stands for, and any other type as it is.

    Use it to recognise a type. Give pydantic the alias, which knows the module of its quoted names.
    """
    seen = []
    while isinstance(alias := get_origin(hint) or hint, TypeAliasType) and hint not in seen:
        seen.append(hint)
        value = call_evaluate_function(alias.evaluate_value, Format.FORWARDREF, owner=alias)
        hint = _substituted(value, dict(zip(alias.__type_params__, get_args(hint), strict=False)))
    return hint


def _substituted(hint: Any, arguments: dict[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return arguments.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if arguments and get_origin(hint) else ()
    if variables and all(isinstance(variable, TypeVar) for variable in variables):
        return hint[tuple(arguments.get(variable, variable) for variable in variables)]
    return hint


def union_members(hint: Any, outer: tuple[Any, ...] = ()) -> list[Any]:
    """Return the members of a union, also through aliases. Any other type is its only member."""
    if hint in outer:  # an alias that contains itself
        return []
    if get_origin(union := unaliased(hint)) is not Union:
        return [hint]
    return [member for part in get_args(union) for member in union_members(part, (*outer, hint))]
