"""The concurrency key and the tags that a task derives from the arguments of its jobs."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from functools import cache
from string import Formatter
from typing import Any, get_type_hints

from awa.core.checks import check_concurrency_key, check_concurrency_limit, check_tags
from awa.core.errors import invalid_field
from awa.core.options import SEQUENTIAL_KEY, Options
from awa.core.support.annotations import union_members

# "tenant-{tenant}", filled with a job's arguments, or a function of them. None means no key.
type KeyOf = str | Callable[[Any], str | None]


@dataclass(frozen=True, slots=True)
class Concurrency:
    """The concurrency key of a task's jobs, and how many jobs of one key may run at once."""

    key: KeyOf
    limit: int = 1

    def key_of(self, args: object) -> str | None:
        """Return the key of a job with these arguments. Raises ValidationError."""
        key = filled(self.key, args, "concurrency_key")
        return None if key is None else check_concurrency_key(key)


def concurrency(key: KeyOf | None, limit: int | None) -> Concurrency | None:
    """Check the concurrency options of a task. Raises ValidationError."""
    if key is None:
        if limit is not None:
            raise invalid_field("concurrency_limit", "requires a concurrency_key")
        return None
    check_key_of(key, "concurrency_key")
    return Concurrency(key, 1 if limit is None else check_concurrency_limit(limit))


def check_order(options: Mapping[str, Any]) -> None:
    """Raise ValidationError if the options of a sequential task or job contradict its order."""
    if options.get("concurrency_key") is None:
        raise invalid_field("sequential", "requires a concurrency_key")
    if (limit := options.get("concurrency_limit")) not in (None, 1):
        raise invalid_field("concurrency_limit", f"must be 1 for sequential jobs, got {limit}")
    if options.get("run_at") is not None:
        raise invalid_field(
            "sequential",
            "can't be combined with a delay or run_at, because all later jobs of the key would "
            "wait too",
            hint="delay another job that enqueues this one",
        )


def store_order(options: Options) -> None:
    """Move the option `sequential` into the metadata. Raises ValidationError."""
    if sequential := options.pop("sequential", False):
        check_order(options)
        options["metadata"] = options.get("metadata", {}) | {SEQUENTIAL_KEY: sequential}


def filled(key: KeyOf, args: object, field: str) -> object:
    """Apply a key's template or function to these arguments. Raises ValidationError."""
    if not isinstance(key, str):
        return key(args)
    try:
        return key.format_map(_Fields(args))
    except (KeyError, AttributeError) as problem:
        raise invalid_field(
            field, f"the arguments have no field {problem} for {key!r}"
        ) from problem


def filled_tags(tags: Iterable[str], args: object) -> list[str]:
    """Return the tags of a task, with its templates filled in. Raises ValidationError."""
    return check_tags([filled(tag, args, "tags") for tag in tags])


def has_templates(tags: Iterable[str]) -> bool:
    """Return whether `filled_tags` can change the tags of a task."""
    return any("{" in tag or "}" in tag for tag in tags)


def check_key_of(key: object, field: str) -> None:
    """Raise ValidationError unless this is a valid template or a function."""
    if callable(key):
        return
    if not isinstance(key, str):
        raise invalid_field(field, f'expected "tenant-{{tenant}}" or a function, got {key!r}')
    try:
        names = [name for _, name, _, _ in Formatter().parse(key) if name is not None]
    except ValueError as problem:
        raise invalid_field(field, f"{key!r} is not a valid template: {problem}") from None
    if any(not name.isidentifier() for name in names):
        raise invalid_field(
            field, f"{key!r} may only name fields of the arguments, like {{tenant}}"
        )


class _Fields:
    """The fields of arguments of any type."""

    def __init__(self, args: object) -> None:
        self._args = args

    def __getitem__(self, name: str) -> Any:
        if isinstance(self._args, Mapping):
            return self._args[name]
        value = getattr(self._args, name)
        if isinstance(value, Enum) and _is_annotated_as_base(type(self._args), name, value):
            return value.value  # a member of `class Status(str, Enum)` is formatted as Status.PAID
        return value


def _is_annotated_as_base(holder: Any, name: str, member: Enum) -> bool:
    """Return whether a field such as `status: str` holds a member, which arrives as its value."""
    members = _annotated_types(holder, name)
    return type(member) not in members and not {Any, type(member.value)}.isdisjoint(members)


@cache
def _annotated_types(holder: Any, name: str) -> list[Any]:
    try:
        hints = get_type_hints(holder)
    except NameError, AttributeError:  # only a worker has to resolve the types
        return []
    return union_members(hints[name]) if name in hints else []
