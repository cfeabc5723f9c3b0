"""Convert the calls of a function to the arguments of jobs, and back.

Arguments are stored by name, including defaults, so equal calls have equal unique keys. If a
wrapper of the function can tell such calls apart, the job's metadata holds the shape of the call.
"""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from inspect import Parameter
from types import FrameType, SimpleNamespace, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    NewType,
    NotRequired,
    TypeAlias,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import pydantic
from pydantic.fields import FieldInfo
from pydantic_core import from_json, to_json
from typing_extensions import TypedDict

from awa.core import arrival
from awa.core.arrival import are_equal, is_plain
from awa.core.errors import ValidationError, invalid_field, invalid_fields
from awa.core.job import Job
from awa.core.json import refuse_not_finite
from awa.core.pydantic_errors import field_problems, unknown_field
from awa.core.stable_types import Check, check_of
from awa.core.wrappers import POSITIONAL, VARIADIC, layers, wrapping

SHAPE_KEY: Final = "_awa_call"
# How many arguments were `positional`, and which `keywords` were passed although they are optional.
Shape: TypeAlias = dict[str, Any]

_METHOD_HINT: Final = (
    "make it a function without `self`, or register the method of an object: "
    "client.task(mailer.send)"
)
_CONFIG: Final = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
_NAMED: Final = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
_SETS: Final = frozenset({set, frozenset})
_HIDDEN_SECRET: Final = b'"**********"'  # what pydantic writes for a SecretStr


class Signature:
    """The parameters of a task's function."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.name: str = getattr(function, "__name__", type(function).__name__)
        self._wrapping = wrapping(function)
        self._all = self._wrapping.signature
        self._by_name = all(one.kind in _NAMED for one in self._all.parameters.values())
        self._globals = getattr(layers(function)[-1], "__globals__", {})
        self._locals = _locals_of_caller(self._globals)
        first = next(iter(self._all.parameters.values()), None)
        self._has_self = first is not None and first.name == "self" and _is_untyped(first)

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
                hint = self._hint_of(only)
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
        if self._has_self and args and args[0] is not None:
            raise invalid_field(
                "self",
                f"would receive the first argument of {self.name}",
                hint="remove it; for the running job, add a first parameter `job: awa.Job`",
            )
        named = dict(zip(self._positional, args, strict=False), **kwargs)
        if self._by_name and len(named) == len(args) + len(kwargs):
            return named
        try:
            return self._stored.bind_partial(*args, **kwargs).arguments
        except TypeError as problem:
            raise invalid_field("args", f"invalid call of {self.name}: {problem}") from None

    def shape(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Shape | None:
        """Return what a worker needs besides the arguments to repeat a call, or None."""
        if not self._wrapping.sees_shape:
            return None
        keywords = sorted(kwargs.keys() & self._defaults.keys())
        shape = {"positional": min(len(args), len(self._positional)), "keywords": keywords}
        return None if shape == self._usual_shape else shape

    def encode(
        self, given: Mapping[str, Any], *, is_call: bool = False
    ) -> tuple[dict[str, Any], bytes]:
        """Return the arguments as a worker will read them, and as JSON. Warns if they differ.

        Text for `bytes` is UTF-8 in a call, and otherwise Base64, as it is stored. Raises
        ValidationError.
        """
        known = self._stored.parameters
        if not given.keys() <= known.keys():
            unknown = [unknown_field(name, known) for name in given if name not in known]
            raise invalid_fields(f"arguments of {self.name}", unknown)
        reader = self._call_adapter if is_call else self._adapter
        read, text, changes = self._round_trip(reader, self._adapter, {**self._defaults, **given})
        if changes:
            arrival.report(self.name, changes)
        return read, text

    def decode(self, text: bytes | str) -> dict[str, Any]:
        """Return stored arguments, without those that the function doesn't have."""
        return {**self._defaults, **self._adapter.validator.validate_json(text)}

    def call(self, job: Job[Any]) -> Any:
        """Call the function with the arguments of a job."""
        named = job.args | dict.fromkeys(self._jobs, job) if self._jobs else job.args
        if self._wrapping.sees_shape:
            return self._call_as_enqueued(named, job.metadata.get(SHAPE_KEY))
        if self._by_name:
            return self.function(**named)
        bound = self._all.bind_partial()
        bound.arguments.update(named)
        bound.apply_defaults()
        return self.function(*bound.args, **bound.kwargs)

    def _call_as_enqueued(self, named: Mapping[str, Any], shape: object) -> Any:
        """Pass by position and by keyword what the caller has, and leave out the defaults."""
        match shape:  # any program can write metadata
            case {"positional": int(count), "keywords": list(keywords)}:
                pass
            case _:
                count, keywords = self._usual_shape["positional"], []
        passed = {
            name: value
            for name, value in named.items()
            if name in keywords
            or name in self._positional[:count]
            or not (name in self._defaults and are_equal(value, self._defaults[name]))
        }
        parameters = list(self._all.parameters.values())
        rest = {one.kind: passed.pop(one.name, ()) for one in parameters if one.kind in VARIADIC}
        surplus = rest.get(Parameter.VAR_POSITIONAL, ())
        leading = [one for one in parameters if one.kind in POSITIONAL]
        by_position = {*self._positional[:count], *self._wrapping.positional}
        while leading and not surplus:
            last = leading[-1]
            if last.name in passed and (last.name in by_position or last.kind not in _NAMED):
                break
            leading.pop()
        args = [
            passed.pop(one.name, one.default)
            for one in leading
            if one.name in passed or one.default is not one.empty  # otherwise a wrapper adds it
        ]
        return self.function(*args, *surplus, **passed, **dict(rest.get(Parameter.VAR_KEYWORD, ())))

    def _round_trip(
        self,
        reader: pydantic.TypeAdapter[Any],
        adapter: pydantic.TypeAdapter[Any],
        given: dict[str, Any],
    ) -> tuple[dict[str, Any], bytes, list[arrival.Change]]:
        """Read the JSON back, because pydantic doesn't check the fields of existing objects."""
        try:
            values = reader.validator.validate_python(given)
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
        if are_equal(given, read) and (
            is_plain(given.values()) or all(self._checks[k]([v]) for k, v in given.items())
        ):
            return read, text, []
        if not are_equal(values, read):
            for loss, hint in arrival.confusions(values, read):
                raise invalid_field("args", f"{self.name} would receive {loss}", hint=hint)
        if not _SETS.isdisjoint(map(type, values.values())):
            text = _with_sorted_sets(values, text)
        changes = list(arrival.named_changes(values, read))
        for name, value in given.items():
            if value is not values[name]:
                changes += arrival.losses(value, values[name], name)
        return read, text, changes

    @cached_property
    def _hints(self) -> dict[str, Any]:
        """The types of the parameters, without those that only a wrapper can fill in."""
        hints = {}
        for name, one in self._all.parameters.items():
            if name not in self._wrapping.supplied or one.kind in VARIADIC:
                hints[name] = self._hint_of(one)
                continue
            with suppress(ValidationError):
                if not _is_job(hint := self._hint_of(one)):
                    self._adapter_for({name: hint})
                hints[name] = hint
        return hints

    def _hint_of(self, parameter: Parameter) -> Any:
        written = _Unannotated if parameter.annotation is parameter.empty else parameter.annotation
        try:
            holder = SimpleNamespace(__annotations__={"it": written})
            return get_type_hints(holder, self._globals, self._locals, include_extras=True)["it"]
        except NameError as problem:
            raise invalid_field(
                "args",
                f"an annotation of {self.name} can't be resolved: {problem}",
                hint="import the type at run time, not only under TYPE_CHECKING",
            ) from problem

    @cached_property
    def _checks(self) -> dict[str, Check]:
        return {name: check_of(hint) for name, hint in self._hints.items()}

    @cached_property
    def _jobs(self) -> list[str]:
        """The parameters that receive the running job."""
        return [name for name, hint in self._hints.items() if _is_job(hint)]

    @cached_property
    def _stored(self) -> inspect.Signature:
        """The signature of `enqueue`."""
        names = [name for name in self._hints if name not in self._jobs]
        return self._all.replace(parameters=[self._all.parameters[name] for name in names])

    @cached_property
    def _positional(self) -> list[str]:
        return [name for name, one in self._stored.parameters.items() if one.kind in POSITIONAL]

    @cached_property
    def _usual_shape(self) -> Shape:
        """The shape of a job without one: keywords, unless a wrapper expects a position."""
        expected = self._wrapping.positional
        places = [n for n, name in enumerate(self._positional, 1) if name in expected]
        return {"positional": max(places, default=0), "keywords": []}

    @cached_property
    def _fields(self) -> dict[str, Any]:
        return {
            name: _field(one, self._hints[name], name in self._wrapping.supplied)
            for name, one in self._stored.parameters.items()
        }

    @cached_property
    def _adapter(self) -> pydantic.TypeAdapter[Any]:
        return self._adapter_for(self._fields)

    @cached_property
    def _call_adapter(self) -> pydantic.TypeAdapter[Any]:
        return self._adapter_for(self._fields, pydantic.ConfigDict())

    @cached_property
    def _defaults(self) -> dict[str, Any]:
        """The defaults that arrive unchanged. Python fills in the others, such as sentinels."""
        defaults = {}
        for name, one in self._stored.parameters.items():
            if one.default is not one.empty:
                with suppress(ValidationError):
                    adapter = self._adapter_for({name: self._fields[name]})
                    if not self._round_trip(adapter, adapter, {name: one.default})[2]:
                        defaults[name] = one.default
        return defaults

    def _adapter_for(
        self, types: dict[str, Any], config: pydantic.ConfigDict = _CONFIG
    ) -> pydantic.TypeAdapter[Any]:
        # Without NewType, pydantic accepts no configuration for writing a TypedDict.
        arguments = NewType("arguments", TypedDict("fields", types))  # type: ignore[misc]
        try:
            adapter = pydantic.TypeAdapter(arguments, config=config)
            adapter.rebuild(_types_namespace=self._locals)
        except (pydantic.PydanticUserError, NameError) as problem:
            reason = str(problem).partition(". ")[0].partition("\n")[0]
            raise invalid_field(
                "args",
                f"a parameter of {self.name} can't be stored as JSON: {reason}",
                hint="pass an id instead of an object, or use a dataclass or a pydantic model",
            ) from problem
        return adapter


def refuse_method(function: Any) -> None:
    """Raise ValidationError for a method that is still in its class body, without an object."""
    name = getattr(function, "__qualname__", "")
    owner = name.rpartition(".")[0]
    if not isinstance(function, classmethod):
        if not owner or owner.endswith(">"):
            return
        match list(wrapping(function).signature.parameters.values()):
            case [Parameter(name="self" | "cls") as first, *_] if _is_untyped(first):
                pass
            case _:
                return
    raise invalid_field(
        "handler", f"{name} is a method, and a job has no object to call it on", hint=_METHOD_HINT
    )


def _is_untyped(parameter: Parameter) -> bool:
    return parameter.annotation in (parameter.empty, Any, "Any", object, "object")


def _with_sorted_sets(values: dict[str, Any], text: bytes) -> bytes:
    """Sort arguments that are sets. Their order differs between processes, unique keys must not."""
    stored = from_json(text)
    for name, items in stored.items():
        if type(values.get(name)) in _SETS and isinstance(items, list):
            items.sort(key=to_json)
    return to_json(stored)


def _field(parameter: Parameter, hint: Any, is_supplied: bool) -> Any:
    if get_origin(hint) in (Union, UnionType):
        # The cache of `typing` takes `A | B` for `B | A`, but pydantic reads them differently.
        hint = Annotated[hint, repr(hint)]
    if parameter.kind is Parameter.VAR_POSITIONAL:
        return NotRequired[tuple[hint, ...]]
    if parameter.kind is Parameter.VAR_KEYWORD:
        return NotRequired[dict[str, hint]]
    return hint if parameter.default is parameter.empty and not is_supplied else NotRequired[hint]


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
