"""Read an endpoint's parameters from its signature, because FastAPI keeps its own reading private.

This covers the forms that Awa's endpoints use: plain annotations, and markers in `Annotated`.
"""

from collections.abc import Callable, Iterator
from inspect import signature
from typing import Annotated, Any, get_args, get_origin

from fastapi import Request, Response, params
from fastapi.routing import APIRoute
from pydantic import BaseModel


def query_names(route: APIRoute) -> list[str]:
    """Return the names of the query parameters of a route and of its dependencies."""
    functions = [route.endpoint, *(depends.dependency for depends in route.dependencies)]
    names = [name for function in functions if function for name in _query_names(function)]
    return [name for name in names if name not in route.param_convertors]


def _query_names(function: Callable[..., Any]) -> Iterator[str]:
    for name, kind, marker in _parameters(function):
        if isinstance(marker, params.Depends):
            yield from _query_names(marker.dependency or kind)
        elif isinstance(marker, params.Query):
            yield marker.alias or name
        elif marker is None and not _is_subclass(kind, (Request, Response, BaseModel)):
            yield name


def body_model(route: APIRoute) -> type[BaseModel] | None:
    """Return the model of a route's body, or None if it takes no body."""
    for _, kind, marker in _parameters(route.endpoint):
        if isinstance(marker, params.Body | None) and _is_subclass(kind, (BaseModel,)):
            model: type[BaseModel] = kind
            return model
        if isinstance(marker, params.Body):
            raise TypeError(f"{route.path}: a body is described by a model")
    return None


def _parameters(function: Callable[..., Any]) -> Iterator[tuple[str, Any, object]]:
    """Yield the name, the type and FastAPI's marker of each parameter."""
    for name, parameter in signature(function, eval_str=True).parameters.items():
        hint = parameter.annotation
        kind, *notes = get_args(hint) if get_origin(hint) is Annotated else (hint,)
        markers = [
            note
            for note in (*notes, parameter.default)
            if isinstance(note, params.Param | params.Body | params.Depends)
        ]
        yield name, kind, markers[-1] if markers else None


def _is_subclass(kind: object, bases: tuple[type, ...]) -> bool:
    return isinstance(kind, type) and issubclass(kind, bases)
