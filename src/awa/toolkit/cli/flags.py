"""Options, and groups of them, that several commands share."""

import inspect
from collections.abc import Callable
from functools import wraps
from typing import Annotated, Any

import typer

from awa.core.checks import PAGE_MAX_ROWS

Yes = Annotated[bool, typer.Option("--yes", "-y", help="Don't ask for confirmation.")]
Limit = Annotated[int, typer.Option(help="Maximum number of rows.", min=1, max=PAGE_MAX_ROWS)]
Cursor = Annotated[str | None, typer.Option(help="The cursor of the next page.")]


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
    return with_parameters(spread, parameters)


def with_parameters(
    command: Callable[..., Any], parameters: list[inspect.Parameter]
) -> Callable[..., None]:
    """Set the parameters from which typer derives the options of a command."""
    vars(command)["__signature__"] = inspect.Signature(parameters)
    command.__annotations__ = {one.name: one.annotation for one in parameters}
    return command
