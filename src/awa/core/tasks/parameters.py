"""Describe the arguments that a task accepts, so that previews can compare edits with them.

A description may accept more than the task does, but never less: whatever has validators of its own
is `any`. Workers describe all their tasks when they start, so this must not load pydantic.
"""

import dataclasses
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from inspect import Parameter
from types import NoneType, SimpleNamespace
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NotRequired,
    Required,
    TypedDict,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)
from uuid import UUID

from awa.core.arguments.decorators import decorators_of
from awa.core.arguments.signature import Signature
from awa.core.arguments.type_hints import is_job
from awa.core.arguments.wrappers import POSITIONAL, VARIADIC, layers, wrapping
from awa.core.support.annotations import annotations_of, signature_of
from awa.core.tasks.task import Task

NESTED_MAX_CLASSES: Final = 4


class Accepted(TypedDict, total=False):
    """The values that a task accepts at one place of its arguments."""

    type: str
    """`any`, `object`, `list`, `dict`, `union`, `choice`, or the name of one of the `SCALARS`."""
    fields: dict[str, Accepted]
    required: list[str]
    extra: str
    """The treatment of an object's other fields: `forbid`, `allow`, `drop` if it ignores them
    explicitly, or `ignore` if it says nothing, so that a job waits for another worker."""
    items: Accepted
    """The items of a list, or the values of a dict."""
    members: list[Accepted]
    choices: list[str]
    keywords: str
    """The field that holds the `**kwargs` of a function task."""
    positional: list[str]
    """The parameters of a Celery or Django task that take positional arguments."""
    positional_only: list[str]
    has_rest: bool
    """True if such a task has `*args`."""
    django: Accepted
    """The function of a Django task."""
    drops_unknown: bool
    """True if the task runs jobs without the arguments that it doesn't know."""


ANY: Final[Accepted] = {"type": "any"}
SCALARS: Final = (NoneType, bool, int, float, str, Decimal, UUID, datetime, date)
_LISTS: Final = (list, set, frozenset, Sequence)


def parameters_of(task: Task[Any]) -> Accepted:
    """Return what a task accepts as its arguments."""
    if task.calls is not None:
        call = _of_plain_call(task.calls)
        return {"type": "dict", "items": ANY, "django": call} if task.is_django else call
    accepted = (
        _of_hint(task.args_type, ()) if task.signature is None else _of_call(task, task.signature)
    )
    return accepted | {"drops_unknown": True} if task.unknown_args == "warn" else accepted


def _of_call(task: Task[Any], signature: Signature) -> Accepted:
    wrappers = wrapping(task.function)
    fields = {}
    namespaces = getattr(layers(task.function)[-1], "__globals__", {}), signature.names
    accepted: Accepted = {"type": "object", "required": [], "extra": "ignore"}
    for name, parameter in wrappers.signature.parameters.items():
        holder = SimpleNamespace(__annotations__={name: parameter.annotation})
        if is_job(hint := _hints(holder, *namespaces).get(name, Any)):
            continue
        if any(getattr(note, "alias_priority", None) for note in getattr(hint, "__metadata__", ())):
            accepted["extra"] = "allow"  # it is stored under another name
            continue
        fields[name] = _of_hint(hint, ())
        if parameter.kind is Parameter.VAR_KEYWORD:
            fields[name] = {"type": "dict", "items": fields[name]}
            accepted["keywords"] = name
        elif parameter.kind is Parameter.VAR_POSITIONAL:
            fields[name] = {"type": "list", "items": fields[name]}
        elif parameter.default is parameter.empty and name not in wrappers.supplied:
            accepted["required"].append(name)
    return accepted | {"fields": fields}


def _of_plain_call(function: Callable[..., Any]) -> Accepted:
    """Describe a function that is called without a check of types, as Celery and Django do."""
    try:
        wrappers = wrapping(function)
    except TypeError, ValueError:  # it has no signature
        return ANY
    parameters = wrappers.signature.parameters.values()
    kinds = {parameter.kind for parameter in parameters}
    named = [parameter for parameter in parameters if parameter.kind not in VARIADIC]
    needed = [parameter.name for parameter in named if parameter.default is parameter.empty]
    return {
        "type": "object",
        "fields": {parameter.name: ANY for parameter in named},
        "required": [name for name in needed if name not in wrappers.supplied],
        "extra": "allow" if Parameter.VAR_KEYWORD in kinds else "forbid",
        "positional": [parameter.name for parameter in named if parameter.kind in POSITIONAL],
        "positional_only": [
            parameter.name for parameter in named if parameter.kind is Parameter.POSITIONAL_ONLY
        ],
        "has_rest": Parameter.VAR_POSITIONAL in kinds,
    }


def _hints(holder: Any, module: Any = None, local: Any = None) -> dict[str, Any]:
    try:
        return get_type_hints(holder, module, local, include_extras=True)
    except NameError, AttributeError, TypeError:  # such as an import under TYPE_CHECKING
        return {}


def _of_hint(hint: Any, outer: tuple[type, ...]) -> Accepted:
    """Describe a type. `outer` are the classes that contain it."""
    origin = get_origin(hint)
    inner = get_args(hint)
    if origin in (Annotated, Required, NotRequired):
        return ANY if _converts(inner[1:]) else _of_hint(inner[0], outer)
    if origin is Union:
        return {"type": "union", "members": [_of_hint(member, outer) for member in inner]}
    if origin is Literal:
        return _choice(inner)
    if (origin or hint) in (*_LISTS, tuple, dict, Mapping):
        items = _of_hint(inner[-1], outer) if inner and origin is not tuple else ANY
        return {"type": "dict" if (origin or hint) in (dict, Mapping) else "list", "items": items}
    if hint in SCALARS:
        return {"type": hint.__name__}
    is_described = isinstance(hint, type) and hint not in outer and len(outer) < NESTED_MAX_CLASSES
    return _of_class(hint, (*outer, hint)) if is_described else ANY


def _converts(metadata: Iterable[Any]) -> bool:
    """Return whether annotations have a validator or an alias, which accept other values."""
    return any(
        hasattr(note, "__get_pydantic_core_schema__")
        or getattr(note, "coerce_numbers_to_str", None)
        or getattr(note, "validation_alias", None)
        or _converts(getattr(note, "metadata", ()))
        for note in metadata
    )


def _choice(values: Sequence[Any]) -> Accepted:
    are_texts = all(type(value) is str for value in values)
    return {"type": "choice", "choices": list(values)} if are_texts else ANY


def _of_class(cls: Any, outer: tuple[type, ...]) -> Accepted:
    if hasattr(cls, "__pydantic_root_model__"):
        return _of_model(cls, outer)
    if any(hasattr(cls, f"__{name}__") for name in ("get_pydantic_core_schema", "pydantic_config")):
        return ANY
    if issubclass(cls, Enum):
        is_closed = all("_missing_" not in vars(base) for base in cls.__mro__ if base is not Enum)
        return _choice([member.value for member in cls]) if is_closed else ANY
    is_dataclass = dataclasses.is_dataclass(cls) and not hasattr(cls, "__pydantic_validator__")
    if not (is_dataclass or hasattr(cls, "__required_keys__")):
        return ANY
    hints = _hints(cls)
    notes = [note for hint in hints.values() for note in getattr(hint, "__metadata__", ())]
    if not is_dataclass:  # a TypedDict
        names = list(annotations_of(cls))
        # With deferred annotations, __required_keys__ doesn't know about NotRequired.
        optional = [name for name in names if get_origin(hints.get(name)) is NotRequired]
        required = sorted((cls.__required_keys__ & hints.keys()).difference(optional))
    else:
        parameters = signature_of(cls).parameters
        names = [*parameters, *(field.name for field in dataclasses.fields(cls))]
        required = [name for name in parameters if parameters[name].default is Parameter.empty]
        required = [name for name in required if parameters[name].kind not in VARIADIC]
        notes += [parameter.default for parameter in parameters.values()]
    if any(getattr(note, "validation_alias", None) for note in notes):
        return ANY
    fields = {name: _of_hint(hints.get(name, Any), outer) for name in names}
    return {"type": "object", "fields": fields, "required": required, "extra": "ignore"}


def _of_model(model: Any, outer: tuple[type, ...]) -> Accepted:
    config = model.model_config
    decorators = decorators_of(model)
    if decorators.reshapes or model.__pydantic_root_model__ or decorators.has_root_validators:
        return ANY
    converted = decorators.validated_fields
    by_name = config.get("populate_by_name") or config.get("validate_by_name")
    fields = {info.alias or name: ANY for name, info in model.model_computed_fields.items()}
    required = []
    extra = "drop" if config.get("extra") == "ignore" else config.get("extra") or "ignore"
    for name, info in model.model_fields.items():
        stored = info.validation_alias or name
        if not isinstance(stored, str) or (by_name and stored != name):  # it has several names
            extra = "allow"
            continue
        is_converted = converted & {name, "*"} or config.get("coerce_numbers_to_str")
        is_plain = not (is_converted or _converts(info.metadata))
        fields[stored] = _of_hint(info.annotation, outer) if is_plain else ANY
        required += [stored] if info.is_required() else []
    return {"type": "object", "fields": fields, "required": required, "extra": extra}
