"""Keep the unset fields of models out of the validation, as pydantic does.

Arguments, results and payloads are stored with all fields, so that equal calls have equal unique
keys. If validating a default can make a difference, the keys that a reader leaves out are stored
beside the value, as `omitted`. They are a tree like the JSON, with True for each key.

The rule is to leave out constant defaults, and to read computed defaults from the JSON. A field is
an exception only if the value can't be read otherwise: a discriminator function may need a constant
default, and a validator may reject a computed default.

A model with `extra="forbid"` rejects the keys of its own `@computed_field`s. These forbidden keys
are left out too.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import chain, combinations, islice
from typing import Any, Final, NamedTuple, TypeAlias

import pydantic
from pydantic_core import from_json, to_json

from awa.core.arguments.changed_values import are_equal, confusions, per_class
from awa.core.arguments.details import SHAPE_MAX_BYTES, is_model, parts_of
from awa.core.arguments.factories import is_computed
from awa.core.arguments.schemas import nodes_of
from awa.core.json import has_nul

Keys: TypeAlias = dict[str, Any]
type Read[A] = Callable[[bytes | str], A]
_Path: TypeAlias = tuple[str, ...]
# By the path of each unset field in the JSON: whether its default is computed.
_Defaults: TypeAlias = dict[_Path, bool]

EXCEPTIONS_MAX_TRIES: Final = 128
_CONTAINERS: Final = frozenset({dict, list})
# These see the JSON of a model before it has its defaults, and may choose its class.
_CHOOSERS: Final = ("union", "function-before", "function-wrap", "function-plain")


class UnsetFields:
    """Finds the keys to leave out, in the values of one type."""

    def __init__(self, adapter: pydantic.TypeAdapter[Any]) -> None:
        nodes = list(nodes_of(adapter.core_schema))
        self._write = partial(
            adapter.serializer.to_json, by_alias=True, round_trip=True, warnings=False
        )
        self._has_validators = any(
            node["type"].startswith("function-") or node.get("post_init") or node.get("custom_init")
            for node in nodes
        )
        self._tags = {
            field.get("serialization_alias") or name
            for node in nodes
            if node["type"] == "model-fields"
            for name, field in node["fields"].items()
            if _is_tag(field["schema"])
        }
        models = (node["cls"] for node in nodes if node["type"] == "model")
        self.forbidden = {key for model in models for key in _forbidden_keys(model)}
        self._chooses_classes = any(
            node["type"] in _CHOOSERS or callable(node.get("discriminator")) for node in nodes
        )

    def keys(self, value: object, text: bytes, read: Read[Any]) -> Keys | None:
        """Return the keys to leave out of a value's JSON, or None if it can be read as it is."""
        if not self._has_validators:
            with suppress(Exception):  # such as `name: str = None`
                if are_equal(read(text), value):  # otherwise a union has chosen another class
                    return None
        document = from_json(text)
        unset = _unset_defaults(value, document, ())
        defaults = {path: computed for path, computed in unset if path[-1] not in self._tags}
        if not defaults:
            return None
        keys = _keys_except((), defaults)
        if self._chooses_classes or any(defaults.values()):
            fits = partial(self._fits, value, document, read)
            keys = next(filter(fits, _choices(defaults)), keys)
        size = len(written := to_json(keys))
        return keys if keys and size <= SHAPE_MAX_BYTES and not has_nul(written) else None

    def _fits(self, value: object, document: Any, read: Read[Any], keys: Keys) -> bool:
        try:
            again = _read_without(keys, document, read, self._write, self.forbidden)
        except Exception:  # from the application's validators; the caller's own read reports it
            return False
        return are_equal(value, again) or not any(confusions(value, again))


def _is_tag(schema: Any) -> bool:
    """Return whether a field is like `kind: Literal["cat"] = "cat"`, which a union needs."""
    return "default" in schema and schema["default"] in schema["schema"].get("expected", ())


class _Field(NamedTuple):
    """A field's key in JSON, and whether its default is computed."""

    key: str
    is_computed: bool


@per_class
def _written_fields(kind: type[Any]) -> dict[str, _Field]:
    return {
        name: _Field(field.serialization_alias or name, is_computed(field))
        for name, field in getattr(kind, "__pydantic_fields__", {}).items()
        if not field.exclude
    }


@per_class
def _forbidden_keys(model: type[Any]) -> list[str]:
    if not issubclass(model, pydantic.BaseModel) or model.model_config.get("extra") != "forbid":
        return []
    return [field.alias or name for name, field in model.model_computed_fields.items()]


def _unset_defaults(value: Any, document: Any, path: _Path) -> Iterator[tuple[_Path, bool]]:
    if is_model(value):
        if pydantic.RootModel in type(value).__mro__:
            yield from _unset_defaults(value.root, document, path)
            return
        if type(document) is not dict:
            return
        for key in _forbidden_keys(type(value)):
            if key in document:
                yield (*path, key), False
        fields = _written_fields(type(value))
        set_fields = value.model_fields_set
        keys = {field.key for field in fields.values()}
        if not (keys <= document.keys() or keys >= document.keys()):
            yield from _reshaped_defaults(value, document, path)
            return
        for name, field in fields.items():
            if name not in set_fields and field.key in document:
                yield (*path, field.key), field.is_computed
    for key, part, inner in nested_parts(value, document):
        yield from _unset_defaults(part, inner, (*path, key))


def _reshaped_defaults(model: Any, document: Any, path: _Path) -> Iterator[tuple[_Path, bool]]:
    """Ask a serializer that moves or renames a model's fields where the unset fields are."""
    without_unset = model.model_dump(mode="json", by_alias=True, exclude_unset=True, warnings=False)
    computed = dict(_written_fields(type(model)).values())
    for inner in _missing(document, without_unset, path):
        yield inner, computed.get(inner[-1], False)


def _missing(complete: Any, reduced: Any, path: _Path) -> Iterator[_Path]:
    if type(complete) is type(reduced):
        parts = _parts(reduced)
        for key, part in _parts(complete).items():
            yield from _missing(part, parts[key], (*path, key)) if key in parts else [(*path, key)]


def nested_parts(value: Any, document: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield the key of each nested part of a value's JSON, with its value and its JSON.

    The members of a set are left out. They have no position by which a reader would find them.
    """
    written = _parts(document)
    if not (nested := [key for key, part in written.items() if _may_have_fields(part)]):
        return
    fields = _written_fields(type(value))
    parts = {fields[k].key if k in fields else str(k): v for k, v in parts_of(value).items()}
    if isinstance(value, Mapping) and len(value) == len(written) and parts.keys() != written.keys():
        parts = dict(zip(written, value.values(), strict=True))  # keys such as times or aliases
    for key in nested:
        if key in parts:
            yield key, parts[key], written[key]


def _may_have_fields(document: Any) -> bool:
    if type(document) is list:
        return not _CONTAINERS.isdisjoint(map(type, document))
    return type(document) is dict


def _choices(defaults: _Defaults) -> Iterator[Keys]:
    """Yield sets of keys to leave out, for the caller to try until the value can be read.

    Only running the application's validators shows which fields they need or reject. So the rule
    comes first, then each field as its only exception, then each pair, and so on. Fields with the
    same name count as one, so a long list of models adds no combinations.

    The number of combinations is limited. The last resorts are to keep all defaults, and none.
    """
    yield _keys_except((), defaults)
    fields = sorted(
        {_Field(path[-1], computed) for path, computed in defaults.items()},
        key=lambda field: (field.is_computed, field.key),
    )
    fewest_first = chain.from_iterable(combinations(fields, n) for n in range(1, len(fields) + 1))
    for exceptions in islice(fewest_first, EXCEPTIONS_MAX_TRIES):
        yield _keys_except(exceptions, defaults)
    yield {}
    yield _tree(defaults)


def _keys_except(exceptions: tuple[_Field, ...], defaults: _Defaults) -> Keys:
    """Return the keys that the rule leaves out, if it is reversed for these fields."""
    paths = []
    for path, computed in defaults.items():
        is_left_out = not computed
        if exceptions and _Field(path[-1], computed) in exceptions:
            is_left_out = not is_left_out
        if is_left_out:
            paths.append(path)
    return _tree(paths)


def _tree(paths: Iterable[_Path]) -> Keys:
    keys: Keys = {}
    for *around, key in paths:
        node = keys
        for outer in around:
            if (node := node.setdefault(outer, {})) is True:  # it is left out as a whole
                break
        else:
            node[key] = True
    return keys


def readable_keys(keys: Keys, text: bytes | str, read: Read[Any]) -> Iterator[Keys]:
    """Yield the parts of the keys that a reader can leave out, if the writer didn't know its type.

    The keys themselves come last in any case, so that the caller's own read reports the error.
    """
    document = from_json(text)
    paths = _missing(document, _without(document, keys), ())
    for choice in _choices(dict.fromkeys(paths, False)):
        with suppress(Exception):  # from the application's validators and discriminators
            read(to_json(_without(document, choice)))
            yield choice
    yield keys


def without_constant_defaults(value: object, document: Any) -> Any:
    """Return the parsed JSON of a value without the constant defaults of its unset fields."""
    return _without(document, _keys_except((), dict(_unset_defaults(value, document, ()))))


def read_without[A](
    keys: Keys,
    text: bytes | str,
    read: Read[A],
    write: Callable[[A], bytes],
    forbidden: Container[str] = (),
) -> A:
    """Read JSON without the keys whose defaults have the stored value.

    The others were computed, such as a new id, or edited, or a deploy has changed their default.
    A `forbidden` key that `write` leaves out is never read, because its value may vary.
    """
    try:
        return _read_without(keys, from_json(text), read, write, forbidden)
    except Exception as problem:  # a field may be required now, or its factory may fail here
        with suppress(Exception):  # also from validators that don't expect a default
            return read(text)
        raise problem from None


def _read_without[A](
    keys: Keys, stored: Any, read: Read[A], write: Callable[[A], bytes], forbidden: Container[str]
) -> A:
    value = read(to_json(_without(stored, keys)))
    same = _unchanged(keys, stored, from_json(write(value)), forbidden) if keys else keys
    return value if same == keys else read(to_json(_without(stored, same)))


def _parts(document: Any) -> dict[str, Any]:
    if type(document) is list:
        return {str(index): part for index, part in enumerate(document)}
    return document if type(document) is dict else {}


def _without(document: Any, keys: object) -> Any:
    if type(keys) is not dict:  # any program can write metadata
        return document
    if type(document) is list:
        return [_without(part, keys.get(key)) for key, part in _parts(document).items()]
    if type(document) is not dict:
        return document
    return {k: _without(v, keys.get(k)) for k, v in document.items() if keys.get(k) is not True}


def _unchanged(keys: object, stored: Any, again: Any, forbidden: Container[str]) -> Keys:
    same: Keys = {}
    old = _parts(stored)
    new = _parts(again)
    for key, inner in _parts(keys).items():
        if key in old and key in new:
            unchanged = (
                old[key] == new[key]
                if inner is True
                else _unchanged(inner, old[key], new[key], forbidden)
            )
            same |= {key: unchanged} if unchanged else {}
        elif inner is True and key in forbidden:
            same[key] = True
    return same
