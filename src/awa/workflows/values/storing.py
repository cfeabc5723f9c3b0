"""Digests of arguments, and the values that a journal stores."""

import dataclasses
import inspect
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from hashlib import blake2b
from operator import itemgetter
from types import FunctionType, SimpleNamespace
from typing import (
    Any,
    Final,
    ForwardRef,
    NamedTuple,
    TypeAlias,
    Union,
    get_type_hints,
)
from uuid import UUID
from weakref import WeakKeyDictionary

import pydantic
from pydantic_core import PydanticSerializationError, from_json, to_json, to_jsonable_python

from awa.core.arguments.changed_values import (
    AVOID_TABLE,
    MODEL_DUMP,
    are_equal,
    is_plain,
    table_change,
)
from awa.core.arguments.details import Details, details_of, restore, zone_of
from awa.core.arguments.field_paths import at_place, place_of
from awa.core.arguments.signature import Signature
from awa.core.arguments.unset import Keys, readable_keys
from awa.core.engine.working.results import UnstorableValue, encode_value
from awa.core.job import Job
from awa.core.json import plain_value
from awa.core.outcome import Cancel, RetryAfter, Snooze, WaitForCallback
from awa.core.support.annotations import annotations_of, signature_of, unaliased, union_members
from awa.workflows.definition import Workflow
from awa.workflows.values.annotation import Annotation
from awa.workflows.values.empty_models import empty_models
from awa.workflows.values.exact import (
    CHANGED,
    EXACT_HINT,
    change_mark,
    classes_of,
    in_zone,
    is_same,
)
from awa.workflows.values.json_type import JsonType
from awa.workflows.values.private_attributes import differences, private_of, put_private
from awa.workflows.values.typed import build, rebuild
from awa.workflows.values.unknown_fields import fields_by_key, unknown_keys

CACHED_MAX_FUNCTIONS: Final = 2_048
_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
_SEQUENCES: Final = (list, tuple)
_MAPPINGS: Final = (dict, Mapping)  # the first is much faster to check
_KEY: Final = itemgetter(0)
_OUTCOMES: Final = (RetryAfter, Snooze, Cancel, WaitForCallback)
# What functions like `uuid4` and `datetime.now` return. They have no annotations.
_TAG: Final = "_awa_type"
_TAGGED: Final = {kind.__name__: kind for kind in (UUID, datetime, date, timedelta, Decimal)}


# Whether to leave out a field with a default factory, such as "Order.coupons"; see `same_call`.
Omits: TypeAlias = Callable[[str], bool | None] | None


def digest_of(arguments: object, omits: Omits = None) -> bytes:
    """Return a digest that is the same in all processes and releases."""
    text = ascii(_canonical(arguments, omits)).encode()
    return blake2b(text, digest_size=8).digest()


def combined(digests: Sequence[bytes]) -> int:
    """Return the digest of consecutive calls, as it is stored."""
    return int.from_bytes(blake2b(b"".join(digests), digest_size=8).digest(), signed=True)


def call_digest(args: tuple[Any, ...], kwargs: Mapping[str, Any], omits: Omits = None) -> int:
    """Return the digest of a step's arguments, as it is stored."""
    return combined([digest_of((args, kwargs) if kwargs else args, omits)])


def is_opaque(value: object) -> bool:
    """Return whether a digest leaves this value out."""
    return _canonical(value) is ...


def are_scalars(values: Iterable[object]) -> bool:
    """Return whether the values can't change."""
    return _SCALARS.issuperset(map(type, values))


def _canonical(value: Any, omits: Omits = None) -> object:
    """Leave out what doesn't belong to the value: the order of keys, names of classes, fields that
    have their default, and objects such as connections.
    """
    if type(value) in _SCALARS:
        return value
    if isinstance(value, _SEQUENCES):
        return [item if type(item) in _SCALARS else _canonical(item, omits) for item in value]
    if isinstance(value, _MAPPINGS):
        pairs = [
            (ascii(_canonical(key, omits)), _canonical(item, omits)) for key, item in value.items()
        ]
        pairs.sort(key=_KEY)
        return pairs
    if isinstance(value, set | frozenset):
        return sorted(ascii(_canonical(item, omits)) for item in value)
    if isinstance(value, Enum):
        return _canonical(value.value, omits)
    if isinstance(value, Job):  # its other fields change between attempts
        return value.id
    if isinstance(value, pydantic.BaseModel):
        return _fields(value, type(value).model_fields, omits)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return _fields(value, {field.name: field for field in dataclasses.fields(value)}, omits)
    if not hasattr(value, "__next__"):  # reading an iterator would use it up
        with suppress(PydanticSerializationError, ValueError):
            return to_jsonable_python(value)
    return ...


def _fields(value: object, fields: Mapping[str, Any], omits: Omits) -> object:
    included = {}
    for name, field in fields.items():
        item = getattr(value, name, None)
        factory = field.default_factory
        # Other factories may return another value each time.
        may_be_default = omits and (not item if factory in (list, dict, set) else callable(factory))
        if omits and may_be_default and omits(f"{type(value).__name__}.{name}"):
            continue
        if type(item) is not type(field.default) or item != field.default:
            included[name] = item
    return _canonical(included, omits)


class Stored(NamedTuple):
    """A value's JSON, the extra data needed to restore it, and the restored value."""

    text: bytes
    classes: str | None
    details: Details | None
    value: Any


class Reader:
    """Reads stored values as a type. Its methods raise ValueError, without quoting the value."""

    def __init__(self, hint: Any) -> None:
        declared = union_members(hint)
        members = [member for member in declared if unaliased(member) not in _OUTCOMES]
        if len(members) < len(declared):
            hint = Union[tuple(members)] if members else Any  # noqa: UP007 -- built at run time
        self._is_typed = hint is not Any
        if self._is_typed:
            self._members = members if len(declared) > 1 else []
        else:
            self._members = [*_TAGGED.values(), tuple]
        self._name = hint.__name__ if isinstance(hint, type) else str(hint)
        try:
            self._type = JsonType(hint, self._name)
        except pydantic.PydanticUserError:
            raise ValueError(f"the type {self._name} has no JSON form") from None
        self.adapter = self._type.adapter
        self.read = self._type.read
        self.omitted_keys = self._type.omitted_keys
        self.annotation = Annotation(self.adapter.core_schema)

    @property
    def remedy(self) -> str:
        """The advice for a function whose result this type doesn't restore."""
        if self.annotation.has_tables:
            return AVOID_TABLE
        if self.annotation.has_models:
            return (
                f"for a library's model, return its {MODEL_DUMP} and change the return type to "
                f"dict; for your own classes, return exactly the declared class, and {EXACT_HINT}"
            )
        plain = f"return a JSON value, an id or a model's {MODEL_DUMP}"
        if self._is_typed:
            return f"{plain}, and make the return type match the result; {EXACT_HINT}"
        return f"{plain}, or annotate the result with its type"

    def _readings(self, text: str | bytes, omitted: Keys | None = None) -> Iterator[Any]:
        """Yield the value of this JSON, and then its value as each member of a union."""
        yield self.read(text, omitted)
        for member in self._members:
            with suppress(ValueError):
                yield reader_of(member).read(text, omitted)

    def read_as(self, text: str | bytes, classes: str | None, omitted: Keys | None = None) -> Any:
        """Return the value that consists of these classes; see `describe`."""
        if classes is None:
            return self.read(text, omitted)
        for reading in self._readings(text, omitted):
            if classes_of(value := in_zone(reading, classes)) == classes:
                return value
            if CHANGED in classes and self._is_marked_for_empty_model(reading, classes):
                return reading
        name = classes.split()[0].rpartition(":")[2]
        raise self._changed(name, classes.partition(f"{CHANGED} ")[2])

    def _is_marked_for_empty_model(self, value: object, classes: str) -> bool:
        """Return whether 0.10.0 has marked a child's result as changed for an emptied field.

        Today's marks begin with the module of the class.
        """
        return ":" not in classes.split(maxsplit=1)[0] and any(
            classes.endswith(change_mark(empty.place)) and empty.owners <= set(classes.split())
            for empty in empty_models(self.annotation, value)
        )

    def describe(self, value: object, text: bytes, omitted: Keys | None) -> Stored:
        """Return what a replay needs besides the JSON of a value. Raises ClassChanged."""
        if (type(value) in _SCALARS or is_plain([value])) and is_same(
            value, read := self.read(text)
        ):
            return Stored(text, None, None, read)
        own_classes = classes_of(value)
        # A time with a zone needs its classes.
        candidates = (
            [own_classes] if isinstance(value, datetime) and zone_of(value) else [None, own_classes]
        )
        for classes in candidates:
            with suppress(ValueError):
                if is_same(value, (stored := self.stored_as(value, text, classes, omitted)).value):
                    return stored
        return self._closest(value, text, omitted)

    def _closest(self, value: object, text: bytes, omitted: Keys | None) -> Stored:
        """Return an inexact form of a value that the annotation accepts. Raises ClassChanged."""
        readings = list(self._readings(text, omitted))
        kinds = (type(value), type(plain_value(value)))
        closest = readings[0]
        accepts = self.annotation.accepts
        for classes in (
            None,
            *(classes_of(reading) for reading in readings if type(reading) in kinds),
        ):
            with suppress(ValueError):
                stored = self.stored_as(
                    value, text, classes, omitted, builds=self.annotation.has_any
                )
                if accepts(value, closest := stored.value):
                    if self.annotation.has_tables and (change := table_change(value, closest)):
                        place = change.place.lstrip(".")
                        break
                    return stored
        else:
            place = place_of(lambda original, read: not accepts(original, read), value, closest)
        raise self._changed(type(value).__name__, place)

    def stored_as(
        self,
        value: object,
        text: bytes,
        classes: str | None,
        omitted: Keys | None,
        *,
        builds: bool = False,
    ) -> Stored:
        """Return one way to store a value. If it `builds`, classes under `Any` are restored."""
        read = self.read_as(text, classes, omitted)
        details = details_of(value, read, rebuild if builds else None)
        read = restore(read, details, build)
        may_have_private = self.annotation.has_private or builds
        if may_have_private and (private := differences(value, private_of(read))):
            details["private"] = private
            put_private(read, private)
        if omitted:
            details.setdefault("omitted", omitted)
        return Stored(text, classes, details or None, read)

    def _changed(self, name: str, place: str) -> ClassChanged:
        context = f"as {self._name}" if self._is_typed else "without a return annotation"
        return ClassChanged(f"{context}, its {name} would change in JSON", place)

    def read_payload(self, text: str | bytes, classes: str | None, *, is_new: bool) -> Any:
        """Return a signal's payload.

        The sender may use other classes, but a class that this type also has must be preserved. A
        new payload must not have fields that the type would drop.
        """
        details = None
        if classes is not None and self._is_typed:
            classes, brace, rest = classes.partition(" {")
            with suppress(ValueError):  # an older schema has cut it off
                details = json.loads(brace + rest)
            value = self._read_sent(text, classes, omitted_in(details))
        else:
            value = self.read(text)
            if is_new and self._is_typed:
                self._refuse_ambiguous(text, value)
        if is_new and self._is_typed and (name := next(unknown_keys(from_json(text), value), None)):
            raise ValueError(f"it isn't a valid {self._name}: {name[:100]!r} is not a field")
        return restore(value, details)

    def _read_sent(self, text: str | bytes, classes: str, omitted: Keys | None) -> Any:
        """Return a payload with the sender's classes that this type has too."""
        common = set(classes.split()) & self.annotation.names
        problems = []
        for keys in readable_keys(omitted, text, self.adapter.validate_json) if omitted else [None]:
            try:
                readings = [in_zone(reading, classes) for reading in self._readings(text, keys)]
            except ValueError as problem:
                problems.append(problem)
                continue
            readings.sort(
                key=lambda reading: type(reading).__name__ != classes.split(maxsplit=1)[0]
            )
            for value in readings:
                if common <= set(classes_of(value).split()):
                    return value
            problems.append(self._changed(min(common), ""))
        raise problems[0]

    def _refuse_ambiguous(self, text: str | bytes, value: object) -> None:
        if (fields := fields_by_key(value)) and type(value) is not dict:
            for other in self._readings(text):
                if type(other) not in (type(value), dict) and fields_by_key(other) == fields:
                    both = f"{type(value).__name__} or a {type(other).__name__}"
                    raise ValueError(f"it may be a {both}; give each class a Literal field")

    def read_step(
        self, text: str | bytes, classes: str | None = None, omitted: Keys | None = None
    ) -> Any:
        """Return the value that `write_step` has written."""
        if not self._is_typed:
            value = self.read(text)
            if type(value) is dict and value.get(_TAG) in _TAGGED:
                return reader_of(_TAGGED[value[_TAG]]).read_as(to_json(value["value"]), classes)
            return value
        return self.read_as(text, classes, omitted)

    def write_step(self, value: object) -> Stored:
        """Return a step's value as it is stored, and as each replay will read it."""
        if not self._is_typed:
            value = plain_value(value)
        is_tagged = not self._is_typed and type(value) in _TAGGED.values()
        tagged = {_TAG: type(value).__name__, "value": value} if is_tagged else value
        try:
            text = encode_value(tagged)
        except UnstorableValue as problem:
            raise ValueError(problem.reason) from None
        if self._is_typed:
            return self.describe(value, text, self.omitted_keys(value, text))
        classes = classes_of(value) if isinstance(value, datetime) and zone_of(value) else None
        if not are_equal(value, read := self.read_step(text, classes)):
            place = place_of(lambda *pair: not are_equal(*pair), value, read)
            raise self._changed(type(value).__name__, place)
        return Stored(text, classes, None, read)


def omitted_in(details: Details | None) -> Keys | None:
    """Return the keys that are left out when a value with these details is read."""
    return details.get("omitted") if details else None


def reason_of(problem: Exception) -> str:
    """Return why a value can't be stored. The text of an unexpected error may quote a secret."""
    if isinstance(problem, ValueError):
        return str(problem)
    return f"comparing it with its stored form raises {type(problem).__name__}"


class ClassChanged(ValueError):
    """A stored value is valid, but isn't the one that was returned. They differ at `place`."""

    def __init__(self, message: str, place: str = "") -> None:
        super().__init__(message + at_place(place))
        self.place = place


def untagged(stored: Any) -> Any:
    """Return the JSON value of a step without the name of its type."""
    return stored["value"] if type(stored) is dict and stored.keys() == {_TAG, "value"} else stored


reader_of: Callable[[Any], Reader] = lru_cache(CACHED_MAX_FUNCTIONS)(Reader)


def unwrapped(function: Any) -> Any:
    """Return the function behind decorators and `partial`."""
    if type(function) is FunctionType and not vars(function):
        return function
    while isinstance(function := inspect.unwrap(function), partial):
        function = function.func
    return function


def describe(function: Callable[..., Any], workflow: Workflow) -> tuple[Reader, bool]:
    """Return the reader of a step's result, and if it takes a transaction. Raises ValueError."""
    inner = unwrapped(function)
    # By its code, because a function inside a workflow is a new object in each replay.
    code = getattr(inner, "__code__", None)
    hints = annotations_of(inner) if code is not None else None
    if not hints:
        return reader_of(Any), False
    key = (code, hints.get("return"), type(function))
    if (cached := workflow.steps.get(key)) is None:
        annotation = first_annotation(function)
        if isinstance(annotation, str):  # it may be imported for type checkers only
            takes = annotation == "awa.Transaction" or _is_transaction(
                inner.__globals__.get(annotation)
            )
        else:
            takes = _is_transaction(annotation)
        if len(workflow.steps) >= CACHED_MAX_FUNCTIONS:
            workflow.steps.clear()
        reader = result_reader(inner, workflow.signature.names)
        cached = workflow.steps[key] = reader, takes
    described: tuple[Reader, bool] = cached
    return described


def first_annotation(function: Callable[..., Any]) -> Any:
    """Return the annotation of the first parameter, as text if it can't be resolved."""
    first = next(iter(signature_of(function).parameters.values()), None)
    annotation = None if first is None else first.annotation
    return annotation.__forward_arg__ if isinstance(annotation, ForwardRef) else annotation


def _is_transaction(hint: object) -> bool:
    hint = unaliased(hint)
    return getattr(hint, "__name__", "") == "Transaction" and hint.__module__.startswith("awa.")


def result_reader(function: Any, names: Mapping[str, Any]) -> Reader:
    """Return the reader for the return annotation of a function. Raises ValueError."""
    inner = unwrapped(function)
    written = annotations_of(inner).get("return", Any)
    holder = SimpleNamespace(__annotations__={"it": written})
    try:
        hints = get_type_hints(holder, getattr(inner, "__globals__", {}), names, True)
    except NameError as problem:
        raise ValueError(f"its return annotation can't be resolved: {problem}") from None
    return Reader(hints["it"])


_task_readers: WeakKeyDictionary[Signature, Reader] = WeakKeyDictionary()
_annotations: WeakKeyDictionary[Signature, Annotation] = WeakKeyDictionary()


def argument_annotation(signature: Signature) -> Annotation:
    """Return the facts about the parameters of a workflow."""
    if (annotation := _annotations.get(signature)) is None:
        annotation = _annotations[signature] = Annotation(signature._adapter.core_schema)
    return annotation


def task_reader(signature: Signature) -> Reader:
    """Return the reader for the results of a task. Raises ValueError."""
    if (reader := _task_readers.get(signature)) is None:
        reader = _task_readers[signature] = result_reader(signature.function, signature.names)
    return reader
