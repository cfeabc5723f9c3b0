"""Write the arguments of a call as JSON, and find out what a worker will read."""

import json
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from functools import partial
from inspect import Parameter
from typing import (
    Annotated,
    Any,
    Final,
    NewType,
    NotRequired,
    TypeAlias,
    TypedDict,
    Union,
    cast,
    get_args,
    get_origin,
)

import pydantic
from pydantic_core import from_json, to_json

from awa.core.arguments import changed_values
from awa.core.arguments.changed_values import are_equal, is_plain
from awa.core.arguments.field_paths import at_place, explained, place_of_crash
from awa.core.arguments.schemas import KEEPS_UNKNOWN, adapter_of, with_lists
from awa.core.arguments.stable_types import Check
from awa.core.arguments.type_hints import is_json
from awa.core.arguments.unset import Keys, UnsetFields, read_without
from awa.core.errors import invalid_field, invalid_fields
from awa.core.json import LARGE_MIN_BYTES, refuse_not_finite
from awa.core.pydantic_errors import field_problems
from awa.core.support.annotations import IMPORT_HINT

_CONFIG: Final = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
_SETS: Final = frozenset({set, frozenset})
_HIDDEN_SECRET: Final = b'"**********"'  # what pydantic writes for a SecretStr

# Arguments as a worker reads them, their JSON, their changes, the arguments before they were
# written, and the keys that a worker leaves out. A named tuple would slow each enqueue down.
Trip: TypeAlias = tuple[
    dict[str, Any], bytes, list[changed_values.Change], dict[str, Any], Keys | None
]


def write(adapter: pydantic.TypeAdapter[Any], values: Mapping[str, Any]) -> bytes:
    """Return the JSON of arguments, without the generators, which it would use up."""
    storable = {name: value for name, value in values.items() if not isinstance(value, Generator)}
    return adapter.serializer.to_json(storable, by_alias=True, round_trip=True, warnings=False)


class Codec:
    """Converts the arguments of one function. `names` are the local names around it."""

    def __init__(self, name: str, names: dict[str, Any]) -> None:
        self.name = name
        self._locals = names

    def round_trip(
        self,
        reader: pydantic.TypeAdapter[Any],
        adapter: pydantic.TypeAdapter[Any],
        checks: Mapping[str, Check],
        passed: Mapping[str, Any],
        defaults: Mapping[str, Any] | None = None,
        *,
        unset: UnsetFields | None = None,
    ) -> Trip:
        """Read the JSON back, because pydantic doesn't check the fields of existing objects."""
        arguments = {**defaults, **passed} if defaults else {**passed}
        text = b""
        decode = None
        try:
            values = reader.validator.validate_python(arguments)
            text = adapter.serializer.to_json(
                values, by_alias=True, round_trip=True, warnings=False
            )
            if b"null" in text:
                refuse_not_finite(values)
            decode = adapter.validator.validate_json
            if omitted := None if unset is None else unset.keys(values, text, decode):
                read = read_without(omitted, text, decode, partial(write, adapter))
            else:
                read = decode(text)
        except pydantic.ValidationError as problem:
            problems = field_problems(problem.errors(include_url=False), show_values=False)
            error = invalid_fields(f"arguments of {self.name}", problems)
            # With `decode`, an object was accepted, but its own JSON is invalid.
            error.hint = None if decode is None else changed_values.PASS_DUMP
            raise error from None
        except (TypeError, ValueError) as problem:
            reason = (
                explained(problem, arguments)
                if decode is None
                else f"{problem}{at_place(place_of_crash(problem, text, decode))}"
            )
            raise invalid_field("args", f"can't be stored for {self.name}: {reason}") from problem
        if _HIDDEN_SECRET in text and not are_equal(read, values) and "Secret" in repr(values):
            raise invalid_field(
                "args",
                f"{self.name} would receive asterisks instead of a pydantic secret",
                hint="pass the name of the secret, and look it up in the task",
            )
        if are_equal(arguments, read) and (
            is_plain(arguments.values()) or all(checks[k]([v]) for k, v in arguments.items())
        ):
            return read, text, [], values, omitted
        if not are_equal(values, read):
            for loss, hint in changed_values.confusions(values, read):
                raise invalid_field("args", f"{self.name} would receive {loss}", hint=hint)
        if not _SETS.isdisjoint(map(type, values.values())):
            text = with_sorted_sets(values, text)
        changes = list(changed_values.named_changes({name: values[name] for name in passed}, read))
        for name, value in passed.items():
            if value is not values[name]:
                changes += changed_values.losses(value, values[name], name)
        return read, text, changes, values, omitted

    def adapter(
        self,
        types: dict[str, Any],
        config: pydantic.ConfigDict = _CONFIG,
        *,
        keeps_unknown: bool = False,
    ) -> pydantic.TypeAdapter[Any]:
        """Return the adapter for parameters with these types. Raises ValidationError."""
        fields = cast("Any", TypedDict)("fields", types)
        fields = Annotated[fields, KEEPS_UNKNOWN] if keeps_unknown else fields
        # Without NewType, pydantic accepts no configuration for writing a TypedDict.
        arguments = NewType("arguments", fields)  # type: ignore[valid-newtype, valid-type]
        try:
            adapter = adapter_of(arguments, config)
            adapter.rebuild(_types_namespace=self._locals)
        except (pydantic.PydanticUserError, NameError) as problem:
            reason = str(problem).partition(". ")[0].partition("\n")[0]
            hint = "pass an id instead of an object, or use a dataclass or a pydantic model"
            raise invalid_field(
                "args",
                f"a parameter of {self.name} can't be stored as JSON: {reason}",
                hint=IMPORT_HINT if isinstance(problem, NameError) else hint,
            ) from problem
        return with_lists(adapter, config)

    def reader(self, types: dict[str, Any]) -> Callable[[bytes | str], dict[str, Any]]:
        """Return the fastest function that reads stored arguments, including unknown ones.

        `validate_json` builds each value twice. If no parameter needs a conversion, parsing large
        arguments first and checking them afterwards takes half the time.
        """
        validate_json = self.adapter(types, keeps_unknown=True).validator.validate_json
        plain = {name: _without_check(hint) for name, hint in types.items()}
        inner = (
            get_args(annotation)[0] if get_origin(annotation) is NotRequired else annotation
            for annotation in plain.values()
        )
        if not all(map(is_json, inner)):
            return validate_json
        validate = self.adapter(plain, keeps_unknown=True).validator.validate_python

        def read(text: bytes | str) -> Any:
            if len(text) >= LARGE_MIN_BYTES:
                # Without a conversion or an error, the two ways can't differ.
                with suppress(ValueError):
                    return validate(from_json(text, cache_strings="keys"), strict=True)
            return validate_json(text)

        return read


def _without_check(hint: Any) -> Any:
    """Return the type of a parameter without checks that all parsed JSON passes."""
    if get_origin(hint) is NotRequired:
        return NotRequired[_without_check(get_args(hint)[0])]
    if get_origin(hint) is Annotated and hint.__metadata__ == (repr(hint.__origin__),):
        return hint.__origin__  # see field_type
    return Any if hint is Unannotated else hint


def with_sorted_sets(values: dict[str, Any], text: bytes) -> bytes:
    """Sort arguments that are sets. Their order differs between processes, unique keys must not."""
    stored = from_json(text)
    for name, items in stored.items():
        if type(values.get(name)) in _SETS and isinstance(items, list):
            items.sort(key=to_json)
    return to_json(stored)


def field_type(parameter: Parameter, hint: Any, is_supplied: bool) -> Any:
    """Return the type under which a parameter is stored."""
    if get_origin(hint) is Union:
        # The cache of `typing` takes `A | B` for `B | A`, but pydantic reads them differently.
        hint = Annotated[hint, repr(hint)]
    elif get_origin(hint) is Generator:  # pydantic takes it for an Iterable
        hint = Annotated[hint, pydantic.AfterValidator(_as_generator)]
    if parameter.kind is Parameter.VAR_POSITIONAL:
        return NotRequired[tuple[hint, ...]]
    if parameter.kind is Parameter.VAR_KEYWORD:
        return NotRequired[dict[str, hint]]
    return hint if parameter.default is parameter.empty and not is_supplied else NotRequired[hint]


def _as_generator(items: list[object]) -> Generator[object]:
    yield from items


def _plain_json(value: object) -> object:
    """Reject values such as dates, which the function would receive as strings."""
    try:
        json.dumps(value)
    except TypeError as problem:
        raise ValueError(f"{problem}; annotate the parameter with its type") from None
    return value


Unannotated = Annotated[Any, pydantic.AfterValidator(_plain_json)]
