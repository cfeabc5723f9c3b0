"""Find the arguments that somebody has passed to a job, and that its task lacks."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import orjson

from awa.core.arguments.payload import encode, known_keys_of
from awa.core.arguments.signature import SHAPE_KEY, Shape
from awa.core.errors import ValidationError
from awa.core.tasks.task import Task


def passed_names(task: Task[Any], text: bytes | str, metadata: object) -> list[str]:
    """Return the unknown arguments of a stored job, without the defaults that Awa has filled in."""
    shape = metadata.get(SHAPE_KEY) if isinstance(metadata, dict) else None
    return _unknown_names(task, text, shape if isinstance(shape, dict) else {})


def dropped_names[A](task: Task[A], text: bytes | str, metadata: object, args: A) -> list[str]:
    """Return the arguments that the caller has passed, and that reading `args` has dropped."""
    names = passed_names(task, text, metadata)
    if names and (task.signature is not None or not isinstance(args, dict)):
        # A serializer or `__post_init__` may add keys that the class itself never reads.
        write: Callable[[Any], bytes] = encode if task.signature is None else task.signature.write
        with suppress(ValidationError, ValueError):  # then they all count as dropped
            return sorted({*names}.difference(_unknown_names(task, write(args), {})))
    return names


def _unknown_names(task: Task[Any], text: bytes | str, shape: Shape) -> list[str]:
    known = known_keys_of(task.args_type) if task.signature is None else task.signature.known_keys
    if known is None:
        return []
    try:
        stored = orjson.loads(text)
    except ValueError:  # reading the arguments reports it
        return []
    return known.unknown(stored, shape.get("details"), shape.get("filled"))
