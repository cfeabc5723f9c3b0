"""Groups of options that several commands share."""

import inspect
from collections.abc import Callable
from functools import wraps
from typing import Any


def with_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's parameter `flags` with one option for each field of its class."""
    signature = inspect.signature(command)
    flags = signature.parameters["flags"].annotation
    shared = inspect.signature(flags).parameters

    @wraps(command)
    def spread(*args: Any, **given: Any) -> None:
        chosen = flags(**{name: given.pop(name) for name in shared})
        command(*args, flags=chosen, **given)

    parameters = [
        one
        for name, own in signature.parameters.items()
        for one in (shared.values() if name == "flags" else [own])
    ]
    vars(spread)["__signature__"] = signature.replace(parameters=parameters)
    spread.__annotations__ = {one.name: one.annotation for one in parameters}
    return spread
