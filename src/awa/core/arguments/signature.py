"""Convert the calls of a function to the arguments of jobs, and back.

Arguments are stored by name, including defaults, so equal calls have equal unique keys. The stored
form of a call must be the same in all releases, or duplicates would get in during an upgrade. What
else a worker needs to repeat the call, its shape, is in the job's metadata.

A call passes through the methods of `Signature` in this order:

    producer  bind        gives each argument the name of its parameter
              shape       notes which defaults are filled in, and how the arguments were passed
              encode      validates them, writes their JSON, and reads it back to detect changes
              keyed_form  for a unique job, returns the JSON that its key is computed from
    worker    decode      reads the JSON, and fills in defaults
              call        restores what the shape has kept, and calls the function

A wrapper is a decorator around the function. It may read `args[0]` or `kwargs["user"]`, so it has
to get each argument where it expects it. wrappers.py finds out where that is.

Whatever depends on the annotations is a cached property. They may name a class that is defined
after the task, and defining a task with basic types must not load pydantic.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping, Sized
from contextlib import suppress
from functools import cached_property, partial
from inspect import Parameter
from itertools import takewhile
from types import SimpleNamespace
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    NotRequired,
    TypeAlias,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

from awa.core import lazy
from awa.core.arguments.changed_values import ZONE_LOST, are_equal, named_changes, refuse_changes
from awa.core.arguments.type_hints import is_basic, is_job, is_untyped, locals_of_caller
from awa.core.arguments.wrappers import POSITIONAL, VARIADIC, layers, wrapping
from awa.core.errors import ValidationError, invalid_field, invalid_fields
from awa.core.job import Job
from awa.core.support.annotations import IMPORT_HINT, signature_of, unaliased

if TYPE_CHECKING:
    import pydantic
    from pydantic_core import from_json, to_json

    from awa.core.arguments import call_json, field_paths, known_keys, unset
    from awa.core.arguments.dataclass_defaults import dataclass_defaults
    from awa.core.arguments.details import restore, shape_of_details
    from awa.core.arguments.known_keys import KnownKeys
    from awa.core.arguments.schemas import may_be_partial
    from awa.core.arguments.stable_types import Check, check_of
    from awa.core.filled_defaults import checksum
    from awa.core.pydantic_errors import unknown_field
else:
    pydantic = lazy.module("pydantic")
    from_json = lazy.name("pydantic_core", "from_json")
    to_json = lazy.name("pydantic_core", "to_json")
    call_json = lazy.module("awa.core.arguments.call_json")
    field_paths = lazy.module("awa.core.arguments.field_paths")
    known_keys = lazy.module("awa.core.arguments.known_keys")
    dataclass_defaults = lazy.name("awa.core.arguments.dataclass_defaults", "dataclass_defaults")
    checksum = lazy.name("awa.core.filled_defaults", "checksum")
    unset = lazy.module("awa.core.arguments.unset")
    restore = lazy.name("awa.core.arguments.details", "restore")
    shape_of_details = lazy.name("awa.core.arguments.details", "shape_of_details")
    KnownKeys = lazy.name("awa.core.arguments.known_keys", "KnownKeys")
    unknown_field = lazy.name("awa.core.pydantic_errors", "unknown_field")
    may_be_partial = lazy.name("awa.core.arguments.schemas", "may_be_partial")
    check_of = lazy.name("awa.core.arguments.stable_types", "check_of")


SHAPE_KEY: Final = "_awa_call"
# A shape has only the keys that its call needs:
#   positional  how many arguments were passed by position
#   keywords    the optional parameters that were passed by keyword
#   defaults    the parameters that were left out, and whose defaults are stored in another form
#   filled      the checksums of the defaults that nobody has passed; see core/filled_defaults.py
#   exact       the JSON of the arguments that `keyed_form` has stored in another form
#   details     what JSON leaves out: the unset fields of models, and time zones
#   omitted     the keys of the JSON that aren't validated; see unset.py
#   named       whether `args` is an ordinary parameter, so that readers don't hide it like `*args`
Shape: TypeAlias = dict[str, Any]

_NAMED: Final = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
_EXACT_MAX_BYTES: Final = 8192  # leaves room for the application's metadata


def read_stored[A](
    decode: Callable[[bytes | str], A],
    write: Callable[[A], bytes],
    text: bytes | str,
    metadata: Any,
) -> A:
    """Return the arguments of a job, without validating the defaults of unset fields."""
    shape = metadata.get(SHAPE_KEY) if isinstance(metadata, dict) else None
    if not isinstance(shape, dict):
        return decode(text)
    if isinstance(keys := shape.get("omitted"), dict):
        decode = partial(unset.read_without, keys, read=decode, write=write)
    try:
        return decode(text)
    except ValueError as problem:
        if (shorter := _without_refused_defaults(text, shape, problem)) is None:
            raise
    return decode(shorter)


def _without_refused_defaults(text: bytes | str, shape: Shape, problem: ValueError) -> bytes | None:
    """Return the JSON without the keys that a class has refused, if nobody has passed them."""
    locations = field_paths.forbidden_keys(problem)
    # With other errors, the keys may belong to another member of a union.
    if not locations or len(locations) < cast("pydantic.ValidationError", problem).error_count():
        return None
    document = from_json(text)
    for location in locations:
        path = field_paths.path_in(document, location)
        if path[-1:] != [location[-1]] or not known_keys.is_default(shape, document, path):
            return None
        known_keys.remove_key(document, path)
    return to_json(document)


def restore_details[A](args: A, metadata: Mapping[str, Any]) -> A:
    """Return the argument object of a job with what its JSON leaves out."""
    shape = metadata.get(SHAPE_KEY)
    return restore(args, shape.get("details")) if isinstance(shape, dict) else args


class Signature:
    """The parameters of a task's function."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.name: str = getattr(function, "__name__", type(function).__name__)
        self._wrapping = wrapping(function)
        self._declared = self._wrapping.signature
        self._takes_all_by_name = all(
            parameter.kind in _NAMED for parameter in self._declared.parameters.values()
        )
        declared = self._declared.parameters.get("args")
        self._has_named_args = declared is not None and declared.kind not in VARIADIC
        self._globals = getattr(layers(function)[-1], "__globals__", {})
        self.names: dict[str, Any] = locals_of_caller(self._globals)
        first = next(iter(self._declared.parameters.values()), None)
        self._has_self = first is not None and first.name == "self" and is_untyped(first)

    def args_type(self) -> type[Any] | None:
        """Return `A` if the only parameter is an `awa.Job[A]`, and None for a function task.

        Raises ValidationError for parameters that can't be stored.
        """
        match list(self._declared.parameters.values()):
            case [Parameter(name="job", annotation=Parameter.empty)]:
                raise invalid_field(
                    "args",
                    f"the parameter of {self.name} doesn't name the type of its arguments",
                    hint="write `job: awa.Job[SendEmail]`, or `@client.task(SendEmail)`",
                )
            case [only] if only.annotation is not only.empty:
                try:
                    hint = unaliased(self._hint_of(only))
                except ValidationError:
                    if "Job[" in str(only.annotation):
                        raise
                    hint = None  # a function task's annotation may not be resolvable yet
                if get_origin(hint) is Job and (inner := get_args(hint)[0]) is not Any:
                    inner = unaliased(inner)
                    args_class: type[Any] = get_origin(inner) or inner  # dict for dict[str, Any]
                    return args_class
        for name, parameter in self._declared.parameters.items():
            # No default can be a Field unless the program has loaded pydantic.
            if "pydantic.fields" in sys.modules and isinstance(
                parameter.default, pydantic.fields.FieldInfo
            ):
                raise invalid_field(
                    name,
                    f"{self.name} would ignore the Field(…) that is its default",
                    hint=f"write `{name}: Annotated[…, Field(…)]`",
                )
        try:
            if not all(map(self._is_basic, self._declared.parameters.values())):
                self._adapter  # noqa: B018 - reports unsupported types when the task is defined
        except ValidationError as problem:
            # A class that is defined further down in the module is found at the first call.
            if not isinstance(problem.__cause__, NameError | AttributeError):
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
        # This avoids the slower `bind_partial`. A surplus or repeated argument changes the count.
        named = dict(zip(self._positional, args, strict=False), **kwargs)
        if self._takes_all_by_name and len(named) == len(args) + len(kwargs):
            return named
        try:
            return self._stored.bind_partial(*args, **kwargs).arguments
        except TypeError as problem:
            raise invalid_field("args", f"invalid call of {self.name}: {problem}") from None

    def shape(
        self, arguments: Mapping[str, Any], call: tuple[Sized, Mapping[str, Any]] | None = None
    ) -> Shape | None:
        """Return what a worker needs besides the arguments to repeat a call, or None."""
        shape = None
        if call is not None and self._wrapping.sees_shape:
            args, kwargs = call
            keywords = sorted(kwargs.keys() & self._defaults.keys())
            shape = {"positional": min(len(args), len(self._positional)), "keywords": keywords}
            shape = None if shape == self._usual_shape else shape
        if self._has_named_args and isinstance(arguments.get("args", ()), list | tuple | set):
            shape = {**(shape or {}), "named": True}
        if not self._checksums:
            return shape
        if filled := dict(pair for name, pair in self._checksums.items() if name not in arguments):
            shape = {**(shape or {}), "filled": filled}
        if self._altered_defaults and (
            left_out := sorted(self._altered_defaults.keys() - arguments.keys())
        ):
            return {**(shape or {}), "defaults": left_out}
        return shape

    def _with_details(self, shape: Shape | None, values: Any, read: Any) -> Shape | None:
        """Add what JSON leaves out of the arguments to a shape."""
        added = shape_of_details(self.name, values, read) if self._may_have_details else None
        return {**(shape or {}), **added} if added else shape

    def keyed_form(self, arguments: Mapping[str, Any], text: bytes) -> tuple[bytes, Shape] | None:
        """Return the JSON and the extra shape of a unique call, or None if `text` can be stored.

        In unique keys, text for `bytes` inside a collection counts as Base64 if it is valid.
        """
        if not self._bytes_parameters:
            return None
        named = {**self._defaults, **arguments}
        for name in self._bytes_parameters & arguments.keys():
            if isinstance(arguments[name], str) and self._hints[name] in (bytes, bytes | None):
                named[name] = arguments[name].encode()
        try:
            keyed = self._codec.round_trip(
                self._adapter, self._adapter, self._checks, named, unset=self._unset
            )[1]
        except ValidationError:  # it isn't Base64
            return None
        if keyed == text:
            return None
        # The job gets the keyed form, so its shape keeps the real values that differ from it.
        stored = from_json(text)
        other = from_json(keyed)
        exact = {name: stored[name] for name in self._bytes_parameters & stored.keys()}
        exact = {name: value for name, value in exact.items() if value != other.get(name)}
        if not exact or len(addition := to_json(exact)) > _EXACT_MAX_BYTES:
            return None
        return keyed, {"exact": addition.decode()}

    def encode(
        self, arguments: Mapping[str, Any], shape: Shape | None = None, *, is_call: bool = False
    ) -> tuple[dict[str, Any], bytes, Shape | None]:
        """Return the arguments as a worker will read them, their JSON, and the shape with what the
        JSON leaves out.

        Text for `bytes` is UTF-8 in a call, and otherwise Base64, as it is stored. Raises
        ValidationError, also for arguments that would arrive changed.
        """
        if not arguments.keys() <= (parameters := self._stored.parameters).keys():
            unknown = [
                unknown_field(name, parameters) for name in arguments if name not in parameters
            ]
            raise invalid_fields(f"arguments of {self.name}", unknown)
        reader = self._call_adapter if is_call else self._adapter
        read, text, changes, values, omitted = self._codec.round_trip(
            reader, self._adapter, self._checks, arguments, self._defaults, unset=self._unset
        )
        if changes or self._unset:
            shape = self._with_details(shape, values, read)
        if omitted:
            shape = {**(shape or {}), "omitted": omitted}
        if changes and shape and "details" in shape:
            # Read them as a worker will, and accept a time zone that the shape restores.
            again = read_stored(self.decode, self.write, text, {SHAPE_KEY: shape})
            lost = set(named_changes(arguments, restore(again, shape["details"])))
            changes = [
                change for change in changes if change.description != ZONE_LOST or change in lost
            ]
        if changes:
            refuse_changes(self.name, changes)
        return read, text, shape

    def decode(self, text: bytes | str) -> dict[str, Any]:
        """Return stored arguments, without those that the function doesn't have."""
        args = {**self._defaults, **self._reader(text)}
        if self._stored_names.issuperset(args):
            return args
        self.may_drop_arguments = True
        return {name: value for name, value in args.items() if name in self._fields}

    def write(self, args: Mapping[str, Any]) -> bytes:
        """Return the JSON of arguments that `decode` has returned."""
        return call_json.write(self._adapter, args)

    @cached_property
    def known_keys(self) -> KnownKeys:
        """The keys that the arguments of a job may have, at any depth."""
        return KnownKeys(self._adapter.core_schema)

    @cached_property
    def may_drop_arguments(self) -> bool:
        """Whether a worker must look for unknown arguments. `decode` notices only the top level."""
        return not self.known_keys.is_flat

    @cached_property
    def _stored_names(self) -> frozenset[str]:
        """The names that the arguments of a job may have, including the names of aliases."""
        notes = (
            note for hint in self._hints.values() for note in getattr(hint, "__metadata__", ())
        )
        aliases = filter(None, (getattr(note, "serialization_alias", None) for note in notes))
        return frozenset([*self._fields, *aliases])

    def call(self, job: Job[Any]) -> Any:
        """Call the function with the arguments of a job."""
        named = (
            job.args | dict.fromkeys(self._job_parameters, job)
            if self._job_parameters
            else job.args
        )
        shape = None
        if (
            self._wrapping.sees_shape
            or self._altered_defaults
            or self._bytes_parameters
            or self._may_have_details
        ):
            shape = job.metadata.get(SHAPE_KEY)
            named = named | self._originals(named, shape) if isinstance(shape, dict) else named
        if self._wrapping.sees_shape:
            return self._call_as_enqueued(named, shape)
        if self._takes_all_by_name:
            return self.function(**named)
        # `inspect` puts positional-only and variadic arguments in their places.
        bound = self._declared.bind_partial()
        bound.arguments.update(named)
        bound.apply_defaults()
        return self.function(*bound.args, **bound.kwargs)

    def _originals(self, named: Mapping[str, Any], shape: Shape) -> dict[str, Any]:
        """Return the arguments whose stored form lacks details, or is meant for unique keys."""
        originals = restore(dict(named), shape["details"]) if "details" in shape else {}
        if isinstance(exact := shape.get("exact"), str):
            originals |= self._exact_adapter.validator.validate_json(exact)
        if isinstance(left_out := shape.get("defaults"), list):
            for name, read in self._altered_defaults.items():
                if name in left_out and are_equal(named[name], read):  # else the default is new
                    originals[name] = self._stored.parameters[name].default
        return originals

    def _call_as_enqueued(self, named: Mapping[str, Any], shape: object) -> Any:
        """Pass arguments as the caller has, except those that a wrapper looks for elsewhere."""
        match shape:  # any program can write metadata
            case {"positional": int(count), "keywords": list(keywords)}:
                pass
            case _:
                count = self._usual_shape["positional"]
                keywords = []
        # Leave out the defaults that the caller didn't pass, unless a wrapper reads them.
        passed = {
            name: value
            for name, value in named.items()
            if name in keywords
            or name in self._read_by_wrappers
            or name in self._positional[:count]
            or not (name in self._defaults and are_equal(value, self._defaults[name]))
        }
        parameters = list(self._declared.parameters.values())
        rest = {
            parameter.kind: passed.pop(parameter.name, ())
            for parameter in parameters
            if parameter.kind in VARIADIC
        }
        surplus = rest.get(Parameter.VAR_POSITIONAL, ())
        leading = [parameter for parameter in parameters if parameter.kind in POSITIONAL]
        by_position = {*self._may_be_positional[:count], *self._wrapping.positional}
        # Find the last argument that must go by position, because all before it must too. With
        # values for `*args`, that is all of them.
        while leading and not surplus:
            last = leading[-1]
            if last.name in passed and (last.name in by_position or last.kind not in _NAMED):
                break
            leading.pop()
        args = [
            passed.pop(parameter.name, parameter.default)
            for parameter in leading
            if parameter.name in passed
            or parameter.default is not parameter.empty  # otherwise a wrapper adds it
        ]
        return self.function(*args, *surplus, **passed, **dict(rest.get(Parameter.VAR_KEYWORD, ())))

    @cached_property
    def _codec(self) -> call_json.Codec:
        return call_json.Codec(self.name, self.names)

    def _is_basic(self, parameter: Parameter) -> bool:
        """Return whether a parameter is known to be storable, without loading pydantic."""
        if parameter.annotation is parameter.empty:
            return True
        if parameter.name in self._wrapping.supplied:
            return False
        return is_basic(hint := self._hint_of(parameter)) or is_job(hint)

    @cached_property
    def _hints(self) -> dict[str, Any]:
        """The types of the parameters, without those that only a wrapper can fill in."""
        hints = {}
        for name, parameter in self._declared.parameters.items():
            if name not in self._wrapping.supplied or parameter.kind in VARIADIC:
                hints[name] = self._hint_of(parameter)
                continue
            with suppress(ValidationError):
                if not is_job(hint := self._hint_of(parameter)):
                    self._codec.adapter({name: hint})  # raises if the type can't be stored
                hints[name] = hint
        return hints

    def _hint_of(self, parameter: Parameter) -> Any:
        """Return the type of a parameter. Raises ValidationError if it can't be resolved."""
        is_empty = parameter.annotation is parameter.empty
        written = call_json.Unannotated if is_empty else parameter.annotation
        try:
            # Resolve this annotation alone, so that an unresolvable one beside it does no harm.
            holder = SimpleNamespace(__annotations__={"it": written})
            return get_type_hints(holder, self._globals, self.names, include_extras=True)["it"]
        except (NameError, AttributeError) as problem:  # a module may still be loading
            raise invalid_field(
                "args",
                f"an annotation of {self.name} can't be resolved: {problem}",
                hint=IMPORT_HINT,
            ) from problem

    @cached_property
    def _checks(self) -> dict[str, Check]:
        return {name: check_of(hint) for name, hint in self._hints.items()}

    @cached_property
    def _job_parameters(self) -> list[str]:
        """The parameters that receive the running job."""
        return [name for name, hint in self._hints.items() if is_job(hint)]

    @cached_property
    def _stored(self) -> inspect.Signature:
        """The signature of `enqueue`."""
        names = [name for name in self._hints if name not in self._job_parameters]
        return self._declared.replace(
            parameters=[self._declared.parameters[name] for name in names]
        )

    @cached_property
    def _positional(self) -> list[str]:
        """The stored parameters that a caller can pass by position."""
        return [
            name
            for name, parameter in self._stored.parameters.items()
            if parameter.kind in POSITIONAL
        ]

    @cached_property
    def _may_be_positional(self) -> list[str]:
        """The parameters before the first one that a wrapper looks for among the keywords."""
        keywords = (
            self._wrapping.by_keyword - self._wrapping.positional if self._takes_all_by_name else ()
        )
        return list(takewhile(lambda name: name not in keywords, self._positional))

    @cached_property
    def _read_by_wrappers(self) -> set[str]:
        """The parameters whose defaults are passed, because a wrapper reads them."""
        indexed = () if self._takes_all_by_name else self._wrapping.positional
        return self._wrapping.by_keyword.union(indexed) - self._wrapping.withheld

    @cached_property
    def _usual_shape(self) -> Shape:
        """The default shape: arguments go by keyword, unless a wrapper expects a position."""
        expected = self._wrapping.positional
        places = [place for place, name in enumerate(self._positional, 1) if name in expected]
        return {"positional": max(places, default=0), "keywords": []}

    @cached_property
    def _fields(self) -> dict[str, Any]:
        """The type with which each stored parameter is validated."""
        return {
            name: call_json.field_type(
                parameter, self._hints[name], name in self._wrapping.supplied
            )
            for name, parameter in self._stored.parameters.items()
        }

    @cached_property
    def _adapter(self) -> pydantic.TypeAdapter[Any]:
        """The adapter for the stored form, in which text for `bytes` is Base64."""
        return self._codec.adapter(self._fields)

    @cached_property
    def _reader(self) -> Callable[[bytes | str], dict[str, Any]]:
        return self._codec.reader(self._fields)

    @cached_property
    def _call_adapter(self) -> pydantic.TypeAdapter[Any]:
        """The adapter for a caller's values, in which text for `bytes` is UTF-8."""
        return self._codec.adapter(self._fields, pydantic.ConfigDict())

    @cached_property
    def _exact_adapter(self) -> pydantic.TypeAdapter[Any]:
        """The adapter for the `exact` arguments of a shape."""
        return self._codec.adapter(
            {name: NotRequired[self._fields[name]] for name in self._bytes_parameters}
        )

    @cached_property
    def _may_have_details(self) -> bool:
        """Whether a parameter may hold a model or a time, which have details."""
        # The text of the schema names the types at every depth.
        schema = repr(self._adapter.core_schema)
        return "'model'" in schema or "'datetime'" in schema

    @cached_property
    def _unset(self) -> unset.UnsetFields | None:
        return unset.UnsetFields(self._adapter) if may_be_partial(self._adapter) else None

    @cached_property
    def _bytes_parameters(self) -> set[str]:
        """The parameters that have `bytes` anywhere in their type."""
        if "'bytes'" not in repr(self._adapter.core_schema):
            return set()
        adapters = {name: self._codec.adapter({name: hint}) for name, hint in self._fields.items()}
        return {
            name for name, adapter in adapters.items() if "'bytes'" in repr(adapter.core_schema)
        }

    @cached_property
    def _defaults(self) -> dict[str, Any]:
        """The defaults that can be stored. Python fills in the others, such as sentinels."""
        defaults = {}
        for name, param in signature_of(self.function).parameters.items():  # not a wrapper's own
            if param.default is not param.empty and name in self._fields:
                with suppress(ValidationError):
                    self._read_back(name, param.default)
                    defaults[name] = param.default
        return defaults

    @cached_property
    def _checksums(self) -> dict[str, tuple[str, int]]:
        """The path and the checksum of each default, by the name of its parameter or its path."""
        checksums = {}
        if "'dataclass'" in repr(self._adapter.core_schema):
            checksums = {pair[0]: pair for pair in dataclass_defaults(self.known_keys).items()}
        for name, default in self._defaults.items():
            for key, stored in from_json(self._read_back(name, default)[1]).items():
                checksums[name] = key, checksum(stored)  # the key may be an alias
        return checksums

    @cached_property
    def _altered_defaults(self) -> dict[str, Any]:
        """The stored defaults, as a worker reads them, that differ from a direct call's."""
        altered = {}
        for name, default in self._defaults.items():
            read, _, changes, *_ = self._read_back(name, default)
            direct = self._stored.parameters[name].default
            if changes or (direct is not default and direct is not Parameter.empty):
                altered[name] = read[name]
        return altered

    def _read_back(self, name: str, value: Any) -> call_json.Trip:
        """Write one argument as JSON and read it again. Raises ValidationError."""
        adapter = self._codec.adapter({name: self._fields[name]})
        fields = unset.UnsetFields(adapter) if may_be_partial(adapter) else None
        return self._codec.round_trip(adapter, adapter, self._checks, {name: value}, unset=fields)
