"""Options, and groups of them, that several commands share."""

import inspect
from collections.abc import Callable
from dataclasses import is_dataclass
from functools import wraps
from typing import Annotated, Any

import typer

from awa.core.checks import PAGE_MAX_ROWS

Yes = Annotated[bool, typer.Option("--yes", "-y", help="Don't ask for confirmation.")]
OnlyPreview = Annotated[bool, typer.Option("--preview", help="Only show the preview.")]
Limit = Annotated[int, typer.Option(help="Maximum number of rows.", min=1, max=PAGE_MAX_ROWS)]
Cursor = Annotated[str | None, typer.Option(help="The cursor of the next page.")]


def with_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Replace each parameter of a command that is a dataclass with an option for each field."""
    declared = inspect.signature(command).parameters
    groups = {
        name: inspect.signature(parameter.annotation).parameters
        for name, parameter in declared.items()
        if isinstance(parameter.annotation, type) and is_dataclass(parameter.annotation)
    }

    @wraps(command)
    def spread(*args: Any, **kwargs: Any) -> None:
        for name, fields in groups.items():
            kwargs[name] = declared[name].annotation(
                **{field: kwargs.pop(field) for field in fields}
            )
        command(*args, **kwargs)

    parameters = [
        parameter
        for name in declared
        for parameter in groups.get(name, {name: declared[name]}).values()
    ]
    return with_parameters(spread, parameters)


def with_parameters(
    command: Callable[..., Any], parameters: list[inspect.Parameter]
) -> Callable[..., None]:
    """Set the parameters from which typer derives the options of a command."""
    vars(command)["__signature__"] = inspect.Signature(parameters)
    command.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return command
