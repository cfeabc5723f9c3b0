"""Convert the calls of a function to the arguments of jobs, and back.

Arguments are stored by name, including defaults, so equal calls have equal unique keys.
"""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from decimal import Decimal
from functools import cached_property
from inspect import Parameter
from types import FrameType, SimpleNamespace, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    NewType,
    NotRequired,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import pydantic
from pydantic.fields import FieldInfo
from pydantic_core import from_json, to_json
from typing_extensions import TypedDict

from awa.core.errors import ValidationError, invalid_field, invalid_fields
from awa.core.job import Job
from awa.core.json import refuse_not_finite
from awa.core.pydantic_errors import field_problems, unknown_field

_CONFIG: Final = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
_NAMED: Final = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
_SETS: Final = frozenset({set, frozenset})
# Types as given and as read. JSON has strings for all of them, and the conversion changes values.
_CONFUSED: Final = frozenset({(bytes, str), (bytearray, str), (str, bytes), (str, Decimal)})
_HIDDEN_SECRET: Final = b'"**********"'  # what pydantic writes for a SecretStr


class Signature:
    """The parameters of a task's function."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.name: str = getattr(function, "__name__", type(function).__name__)
        self._all = inspect.signature(function)
        self._by_name = all(one.kind in _NAMED for one in self._all.parameters.values())
        self._globals = getattr(inspect.unwrap(function), "__globals__", {})
        self._locals = _locals_of_caller(self._globals)

    def args_type(self) -> type[Any] | None:
        """Return `A` if the only parameter is an `awa.Job[A]`, and None for a function task.

        Raises ValidationError for parameters that can't be stored.
        """
        match list(self._all.parameters.values()):
            case [Parameter(name="job", annotation=Parameter.empty)]:
                raise invalid_field(
                    "args",
                    f"the parameter of {self.name} doesn't name the type of its arguments",
                    hint="write `job: awa.Job[SendEmail]`, or `@client.task(SendEmail)`",
                )
            case [only] if "Job[" in str(only.annotation):
                hint = self._hints[only.name]
                if get_origin(hint) is Job and (inner := get_args(hint)[0]) is not Any:
                    found: type[Any] = get_origin(inner) or inner  # dict for dict[str, Any]
                    return found
        for name, one in self._all.parameters.items():
            if isinstance(one.default, FieldInfo):
                raise invalid_field(
                    name,
                    f"{self.name} would ignore the Field(…) that is its default",
                    hint=f"write `{name}: Annotated[…, Field(…)]`",
                )
        try:
            self._adapter  # noqa: B018 - reports unsupported types when the task is defined
        except ValidationError as problem:
            # A class that is defined further down in the module is found at the first call.
            if not isinstance(problem.__cause__, NameError):
                raise
        return None

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the arguments of a call by name. Raises ValidationError."""
        named = dict(zip(self._positional, args, strict=False), **kwargs)
        if self._by_name and len(named) == len(args) + len(kwargs):
            return self._with_bytes(named) if self._bytes else named
        try:
            return self._with_bytes(self._stored.bind(*args, **kwargs).arguments)
        except TypeError as problem:
            raise invalid_field("args", f"invalid call of {self.name}: {problem}") from None

    def encode(self, given: Mapping[str, Any]) -> tuple[dict[str, Any], bytes]:
        """Return the arguments as a worker will read them, and as JSON. Raises ValidationError."""
        known = self._stored.parameters
        if not given.keys() <= known.keys():
            unknown = [unknown_field(name, known) for name in given if name not in known]
            raise invalid_fields(f"arguments of {self.name}", unknown)
        return self._round_trip(self._adapter, {**self._defaults, **given})

    def decode(self, text: bytes | str) -> dict[str, Any]:
        """Return stored arguments, without those that the function doesn't have."""
        return {**self._defaults, **self._adapter.validator.validate_json(text)}

    def call(self, job: Job[Any]) -> Any:
        """Call the function with the arguments of a job."""
        named = job.args | dict.fromkeys(self._jobs, job) if self._jobs else job.args
        if self._by_name:
            return self.function(**named)
        bound = self._all.bind_partial()
        bound.arguments.update(named)
        bound.apply_defaults()
        return self.function(*bound.args, **bound.kwargs)

    def _with_bytes(self, named: dict[str, Any]) -> dict[str, Any]:
        """Encode text that is passed for `bytes`, which pydantic would decode as Base64."""
        return named | {k: named[k].encode() for k in self._bytes if isinstance(named.get(k), str)}

    def _round_trip(
        self, adapter: pydantic.TypeAdapter[Any], given: dict[str, Any]
    ) -> tuple[dict[str, Any], bytes]:
        """Read the JSON back, because pydantic doesn't check the fields of existing objects."""
        try:
            values = adapter.validator.validate_python(given)
            text = adapter.serializer.to_json(
                values, by_alias=True, round_trip=True, warnings=False
            )
            if b"null" in text:
                refuse_not_finite(values)
            read = adapter.validator.validate_json(text)
        except pydantic.ValidationError as problem:
            problems = field_problems(problem.errors(include_url=False), show_values=False)
            raise invalid_fields(f"arguments of {self.name}", problems) from None
        except (TypeError, ValueError) as problem:
            raise invalid_field("args", f"can't be stored for {self.name}: {problem}") from problem
        if _HIDDEN_SECRET in text and read != values and "Secret" in repr(values):
            raise invalid_field(
                "args",
                f"{self.name} would receive asterisks instead of a pydantic secret",
                hint="pass the name of the secret, and look it up in the task",
            )
        if not _equal(values, read):
            for loss, hint in _losses(values, read):
                raise invalid_field("args", f"{self.name} would receive {loss}", hint=hint)
        if not _SETS.isdisjoint(map(type, values.values())):
            text = _with_sorted_sets(values, text)
        return read, text

    @cached_property
    def _hints(self) -> dict[str, Any]:
        written = {
            name: _Unannotated if one.annotation is one.empty else one.annotation
            for name, one in self._all.parameters.items()
        }
        try:
            return get_type_hints(
                SimpleNamespace(__annotations__=written),
                self._globals,
                self._locals,
                include_extras=True,
            )
        except NameError as problem:
            raise invalid_field(
                "args",
                f"an annotation of {self.name} can't be resolved: {problem}",
                hint="import the type at run time, not only under TYPE_CHECKING",
            ) from problem

    @cached_property
    def _bytes(self) -> list[str]:
        return [name for name, hint in self._hints.items() if hint in (bytes, bytes | None)]

    @cached_property
    def _jobs(self) -> list[str]:
        """The parameters that receive the running job."""
        return [name for name, hint in self._hints.items() if _is_job(hint)]

    @cached_property
    def _stored(self) -> inspect.Signature:
        """The signature of `enqueue`."""
        others = [one for name, one in self._all.parameters.items() if name not in self._jobs]
        return self._all.replace(parameters=others)

    @cached_property
    def _positional(self) -> list[str]:
        return [name for name, one in self._stored.parameters.items() if one.kind is _NAMED[0]]

    @cached_property
    def _adapter(self) -> pydantic.TypeAdapter[Any]:
        return self._adapter_for(*self._stored.parameters.values())

    @cached_property
    def _defaults(self) -> dict[str, Any]:
        """The defaults that can be stored. Python fills in the others, such as sentinels."""
        defaults = {}
        for name, one in self._stored.parameters.items():
            if one.default is not one.empty:
                with suppress(ValidationError):
                    self._round_trip(self._adapter_for(one), {name: one.default})
                    defaults[name] = one.default
        return defaults

    def _adapter_for(self, *parameters: Parameter) -> pydantic.TypeAdapter[Any]:
        types = {one.name: _field(one, self._hints[one.name]) for one in parameters}
        # Without NewType, pydantic accepts no configuration for writing a TypedDict.
        arguments = NewType("arguments", TypedDict("fields", types))  # type: ignore[misc]
        try:
            adapter = pydantic.TypeAdapter(arguments, config=_CONFIG)
            adapter.rebuild(_types_namespace=self._locals)
        except (pydantic.PydanticUserError, NameError) as problem:
            reason = str(problem).partition(". ")[0].partition("\n")[0]
            raise invalid_field(
                "args",
                f"a parameter of {self.name} can't be stored as JSON: {reason}",
                hint="pass an id instead of an object, or use a dataclass or a pydantic model",
            ) from problem
        return adapter


def _equal(given: object, read: object) -> bool:
    try:
        return given == read
    except (TypeError, ValueError, RuntimeError):  # arrays have no truth value
        return False


def _losses(given: Any, read: Any) -> Iterator[tuple[str, str]]:
    """Yield what pydantic has changed without an error when it read the JSON, and a hint."""
    name = type(given).__name__
    pairs: list[tuple[object, object]] = []
    if isinstance(read, pydantic.BaseModel) or is_dataclass(read):
        if not isinstance(given, type(read)):
            yield f"{type(read).__name__} instead of {name}", "add a Literal field to each class"
        elif isinstance(read, pydantic.BaseModel):
            for key, field in type(read).model_fields.items():
                pair = getattr(given, key, None), getattr(read, key)
                if key in read.model_fields_set:
                    pairs.append(pair)
                elif not (field.exclude or _equal(*pair)):
                    yield f"the default of {name}.{key}", "use one alias for reading and writing"
        else:
            keys = [one.name for one in fields(read) if one.init]
            pairs = [(getattr(given, key), getattr(read, key)) for key in keys]
    elif (type(given), type(read)) in _CONFUSED:
        yield f"{type(read).__name__} instead of {name}", "annotate it with only one of these types"
    elif isinstance(given, dict) and isinstance(read, dict):
        pairs = [(given[key], read[key]) for key in given if key in read]
    elif isinstance(given, list | tuple) and isinstance(read, list | tuple):
        pairs = list(zip(given, read, strict=False))
    for pair in pairs:
        yield from _losses(*pair)


def _with_sorted_sets(values: dict[str, Any], text: bytes) -> bytes:
    """Sort arguments that are sets. Their order differs between processes, unique keys must not."""
    stored = from_json(text)
    for name, items in stored.items():
        if type(values.get(name)) in _SETS and isinstance(items, list):
            items.sort(key=to_json)
    return to_json(stored)


def _field(parameter: Parameter, hint: Any) -> Any:
    if get_origin(hint) in (Union, UnionType):
        # The cache of `typing` takes `A | B` for `B | A`, but pydantic reads them differently.
        hint = Annotated[hint, repr(hint)]
    if parameter.kind is Parameter.VAR_POSITIONAL:
        return NotRequired[tuple[hint, ...]]
    if parameter.kind is Parameter.VAR_KEYWORD:
        return NotRequired[dict[str, hint]]
    return hint if parameter.default is parameter.empty else NotRequired[hint]


def _is_job(hint: Any) -> bool:
    origin = get_origin(hint) or hint
    return any(map(_is_job, get_args(hint))) if origin in (Union, UnionType) else origin is Job


def _locals_of_caller(module: dict[str, Any]) -> dict[str, Any]:
    """Return the local names of the function in which a task is defined."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals is not module:
        frame = frame.f_back
    return {} if frame is None or frame.f_locals is module else dict(frame.f_locals)


def _plain_json(value: object) -> object:
    """Reject values such as dates, which the function would receive as strings."""
    try:
        json.dumps(value)
    except TypeError as problem:
        raise ValueError(f"{problem}; annotate the parameter with its type") from None
    return value


_Unannotated = Annotated[Any, pydantic.AfterValidator(_plain_json)]
