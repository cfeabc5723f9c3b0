"""Convert arguments to JSON and back, and derive the kind of a job from the type of its arguments.

Arguments are a dataclass, a pydantic model, a TypedDict or a dict. orjson writes them, and pydantic
reads them back into the declared type, so handlers get real datetimes and UUIDs.
"""

from __future__ import annotations

import dataclasses
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple, is_typeddict

import orjson

from awa.core import json, lazy
from awa.core.arguments.changed_values import (
    PASS_DUMP,
    Change,
    changes,
    has_text_keys,
    is_plain,
    named_changes,
    per_class,
    refuse_changes,
    required_exclusions,
)
from awa.core.errors import FieldProblem, ValidationError
from awa.core.support.annotations import annotations_of

if TYPE_CHECKING:
    import pydantic

    from awa.core.arguments import call_json, field_paths, known_keys, schemas, unset
    from awa.core.arguments.dataclass_defaults import dataclass_defaults
    from awa.core.arguments.details import restore, shape_of_details
    from awa.core.arguments.stable_types import check_of_class
else:
    pydantic = lazy.module("pydantic")
    call_json = lazy.module("awa.core.arguments.call_json")
    field_paths = lazy.module("awa.core.arguments.field_paths")
    known_keys = lazy.module("awa.core.arguments.known_keys")
    schemas = lazy.module("awa.core.arguments.schemas")
    unset = lazy.module("awa.core.arguments.unset")
    dataclass_defaults = lazy.name("awa.core.arguments.dataclass_defaults", "dataclass_defaults")
    restore = lazy.name("awa.core.arguments.details", "restore")
    shape_of_details = lazy.name("awa.core.arguments.details", "shape_of_details")
    check_of_class = lazy.name("awa.core.arguments.stable_types", "check_of_class")

_WITHOUT_NEWLINE: Callable[[bytes], bytes] = itemgetter(slice(0, -1))
_BEFORE_WORD = re.compile(r"(?<=[A-Z])(?=[A-Z][a-z])|(?<=[a-z0-9])(?=[A-Z])")


def kind_of(args_type: type[Any]) -> str:
    """Return the kind of jobs with these arguments: `send_email` for `SendEmail`."""
    if args_type is dict:
        raise ValidationError(
            "a dict has no class name to derive the kind from",
            hint='pass kind="send_email"',
            fields=(FieldProblem("kind", "is required for a dict"),),
        )
    return _BEFORE_WORD.sub("_", args_type.__name__).lower()


def encode(args: object) -> bytes:
    """Return the arguments of a job as JSON. Raises ValidationError."""
    if type(args) is dict:
        return _write(args)
    if isinstance(args, pydantic.BaseModel):
        return _model(args)
    if not (isinstance(args, Mapping) or _is_dataclass(args)):
        raise _unsupported(args, "not a dataclass, a pydantic model or a dict")
    return _write(dict(args) if isinstance(args, Mapping) else args)


def _model(args: pydantic.BaseModel) -> bytes:
    try:
        text = args.model_dump_json(by_alias=True).encode()
    except ValueError as problem:
        raise _unsupported(args, field_paths.explained(problem, args)) from problem
    nan_mode = args.model_config.get("ser_json_inf_nan", "null")
    if (nan_mode == "null" and b"null" in text) or nan_mode == "constants":
        try:
            json.refuse_not_finite(args)
        except orjson.JSONEncodeError as problem:
            raise _unsupported(args, str(problem)) from problem
    return text


def _write(args: object) -> bytes:
    try:
        return json.dumps(args, _plain)
    except orjson.JSONEncodeError as problem:
        if _is_dataclass(args) and (text := _as_annotated(args)) is not None:
            return text
        reason = field_paths.explained(problem, args, partial(orjson.dumps, default=_plain))
        raise _unsupported(args, reason) from problem


def _as_annotated(args: Any) -> bytes | None:
    """Write a dataclass with types that orjson lacks, such as Decimal. None if pydantic can't."""
    fields = _fields_of(args)
    if any(isinstance(value, Iterator) for value in fields.values()):  # it may never end
        return None
    try:
        text = _adapter(type(args)).dump_json(args, by_alias=True, warnings=False)
        json.refuse_not_finite(args)
    except TypeError, ValueError, NameError, pydantic.PydanticUserError:
        return None
    return call_json.with_sorted_sets(fields, text)


@per_class
def _adapter(args_type: type[Any]) -> pydantic.TypeAdapter[Any]:
    return schemas.adapter_of(args_type)


class Encoded(NamedTuple):
    """The arguments of several jobs as JSON. If `are_exact`, they will arrive as they are."""

    texts: list[bytes]
    are_exact: bool = False


def encode_all(args_type: type[Any], many: Sequence[Any]) -> Encoded:
    """Return the arguments of several jobs of exactly this type as JSON, in one pass if possible.

    Raises ValidationError or orjson.JSONEncodeError. `encode` then gives the details.
    """
    are_dicts = args_type is dict
    if not are_dicts and (
        issubclass(args_type, Mapping) or not dataclasses.is_dataclass(args_type)
    ):
        return Encoded([encode(args) for args in many])
    # orjson allocates a kilobyte and shrinks it. Keeping thousands of these buffers costs ten times
    # as much as encoding them. Slicing makes a copy of the right size.
    write = partial(orjson.dumps, default=_plain, option=orjson.OPT_APPEND_NEWLINE)
    texts = list(map(_WITHOUT_NEWLINE, map(write, many)))
    if are_dicts and json.are_exact(many):
        return Encoded(texts, are_exact=True)
    if b"null" in b"".join(texts):
        for args, text in zip(many, texts, strict=True):
            if b"null" in text and (len(text) < json.LARGE_MIN_BYTES or not json.are_exact([args])):
                json.refuse_not_finite(args)
    return Encoded(texts)


def checked_shapes(
    kind: str, many: Sequence[Any], texts: Sequence[bytes], handler_type: type[Any] | None
) -> list[dict[str, Any] | None]:
    """Return what the JSON of each argument object leaves out, or only the first one's if they
    differ at most in their unset fields.

    `handler_type` is None if unknown. Raises ValidationError for a value that would arrive changed.
    """
    args_type = type(many[0])
    if args_type is dict:
        if is_plain(many):
            return [None]
    elif handler_type in (None, args_type) and check_of_class(args_type)(many):
        is_partial = may_be_partial(args_type)
        return [_shape(kind, many[0], texts[0]) if is_partial else _filled(args_type)]
    shapes = []
    for args, text in zip(many, texts, strict=True):
        shapes.append(shape := _shape(kind, args, text))
        refuse_changes(kind, _changes(args, text, shape or {}, handler_type))
    return shapes


def _shape(kind: str, args: object, text: bytes) -> dict[str, Any] | None:
    shape = shape_of_details(kind, args, args)
    keys = omitted_keys(args, text) if shape or has_forbidden_keys(type(args)) else None
    return shape | ({"omitted": keys} if keys else {}) | (_filled(type(args)) or {}) or None


@per_class
def _filled(args_type: type[Any]) -> dict[str, Any] | None:
    """Return the shape that records the defaults of the dataclasses in a type, if it has any."""
    try:
        known = None if issubclass(args_type, Mapping) else known_keys_of(args_type)
    except NameError:  # only the worker may know the types
        return None
    return {"filled": filled} if known and (filled := dataclass_defaults(known)) else None


def _changes(
    args: Any, text: bytes, shape: dict[str, Any], handler_type: type[Any] | None
) -> Iterator[Change]:
    is_mapping = isinstance(args, Mapping)
    try:
        decode = decoder(handler_type or (dict if is_mapping else type(args)))
        keys = shape.get("omitted")
        read = unset.read_without(keys, text, decode, encode) if keys else decode(text)
    except pydantic.PydanticUserError, NameError:
        # Only the worker may be able to resolve the types.
        return
    except Exception as problem:  # also from the application's validators, which ran before
        yield from _unreadable(args, problem)
        return
    read = restore(read, shape.get("details"))
    if is_mapping:
        # JSON values are the stored form, which the handler's type converts on purpose.
        non_json = {k: v for k, v in args.items() if not (is_plain([v]) and has_text_keys(v))}
        if not isinstance(read, Mapping):
            read = {name: getattr(read, name, value) for name, value in non_json.items()}
        yield from named_changes(non_json, read)
    elif handler_type is None or handler_type in type(args).__mro__:
        yield from changes(args, read)
    else:  # the handler has a type of its own for these fields
        yield from _changes(_fields_of(args), text, shape, handler_type)


def _fields_of(args: Any) -> dict[str, Any]:
    if isinstance(args, pydantic.BaseModel):
        return args.model_dump(by_alias=True)
    return {field.name: getattr(args, field.name) for field in dataclasses.fields(args)}


def _unreadable(args: object, problem: Exception) -> list[Change]:
    """Return the reasons why a worker can't read these arguments."""
    errors = problem.errors() if isinstance(problem, pydantic.ValidationError) else []
    if any(error["type"] == "missing" for error in errors):
        # A custom serializer can hide a cycle. The general reason below still applies then.
        with suppress(RecursionError):
            if excluded := list(required_exclusions(args)):
                return excluded
    where = errors[0]["loc"][:1] if errors else ()
    remedy = "pass the annotated type, and use one alias for reading and writing"
    remedy = f"{remedy}; {PASS_DUMP}"
    return [Change("".join(map(str, where)), "in a form that the worker can't read", remedy)]


@per_class
def decoder(args_type: type[Any]) -> Callable[[bytes | str], Any]:
    """Return a function that parses JSON into `args_type`. It raises ValueError."""
    if args_type is dict:
        return json.loads
    try:
        adapter = schemas.adapter_of(args_type)
    except pydantic.PydanticUserError:
        # A field has a type that pydantic doesn't know, so the values stay plain JSON.
        return json.loads
    if issubclass(args_type, pydantic.BaseModel) and not schemas.has_iterable(adapter):
        return args_type.model_validate_json
    if not adapter.pydantic_complete:  # a type is defined further down in its module
        return adapter.validate_json
    return schemas.with_lists(adapter).validator.validate_json


@per_class
def known_keys_of(args_type: type[Any]) -> known_keys.KnownKeys | None:
    """Return the keys that a class reads, or None if it accepts any."""
    try:
        return known_keys.KnownKeys(schemas.adapter_of(args_type).core_schema)
    except pydantic.PydanticUserError:  # see `decoder`
        if not is_typeddict(args_type):
            return None
        fields = {name: {"schema": {"type": "any"}} for name in annotations_of(args_type)}
        return known_keys.KnownKeys({"type": "typed-dict", "fields": fields})


@per_class
def may_be_partial(args_type: type[Any]) -> bool:
    """Return whether arguments of this class may have a model with fields that aren't set."""
    if "pydantic.main" not in sys.modules or issubclass(args_type, Mapping):
        return False
    try:
        return schemas.may_be_partial(schemas.adapter_of(args_type))
    except pydantic.PydanticUserError, NameError:  # only the worker may know the types
        return False


def omitted_keys(args: object, text: bytes) -> dict[str, Any] | None:
    """Return the keys of an argument object's JSON that a worker must not validate."""
    if not may_be_partial(args_type := type(args)):
        return None
    return _unset_fields(args_type).keys(args, text, decoder(args_type))


def has_forbidden_keys(args_type: type[Any]) -> bool:
    """Return whether arguments may have keys to leave out although all their fields are set."""
    return may_be_partial(args_type) and bool(_unset_fields(args_type).forbidden)


@per_class
def _unset_fields(args_type: type[Any]) -> unset.UnsetFields:
    return unset.UnsetFields(schemas.adapter_of(args_type))


def late_decoder(args_type: type[Any]) -> Callable[[bytes | str], Any]:
    """As `decoder`, but don't load pydantic before the first job."""
    if "pydantic" in sys.modules:
        return decoder(args_type)

    def decode(text: bytes | str) -> Any:
        return decoder(args_type)(text)

    return decode


def check_args_type(args_type: object) -> None:
    """Raise an error for a type that can't be used as task arguments."""
    fits = isinstance(args_type, type) and (
        issubclass(args_type, dict)
        or dataclasses.is_dataclass(args_type)
        or issubclass(args_type, pydantic.BaseModel)
    )
    if not fits:
        raise ValidationError(
            f"{args_type!r} can't be used as task arguments",
            hint="give a dataclass, a pydantic model, a TypedDict or dict",
            fields=(FieldProblem("args", "not a dataclass, pydantic model, TypedDict or dict"),),
        )


def _is_dataclass(args: object) -> bool:
    return dataclasses.is_dataclass(args) and not isinstance(args, type)


def _plain(value: object) -> object:
    """Convert values that orjson doesn't support: nested models, mappings and subclasses."""
    if isinstance(value, pydantic.BaseModel):
        return value.model_dump(mode="json", by_alias=True)
    if isinstance(value, Mapping):
        return dict(value)
    return json.plain_or_error(value)


def _unsupported(args: object, problem: str) -> ValidationError:
    return ValidationError(
        f"arguments of type {type(args).__name__} can't be stored: {problem}",
        hint="give a dataclass, a pydantic model or a dict whose values have a JSON form",
        fields=(FieldProblem("args", problem),),
    )
