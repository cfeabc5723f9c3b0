"""Format the signatures of functions and constructors for the Markdown reference."""

import enum
import inspect
import re
from annotationlib import Format
from typing import Any

from awa.core.outcome import Decision

LINE_MAX_CHARS = 100
MODULE_PREFIX = re.compile(r"\b(?:[a-z_]+\.)+(?=\w)")


def signature_of(name: str, thing: Any) -> str | None:
    """Return a signature, or None for a class that has no constructor of Awa's own.

    An error is shown with its base classes, because applications catch it rather than create it.
    """
    is_class = inspect.isclass(thing)
    if is_class and issubclass(thing, BaseException) and not issubclass(thing, Decision):
        return f"class {name}({', '.join(base.__name__ for base in thing.__bases__)})"
    function = inspect.unwrap(thing.__init__ if is_class else thing)
    if not getattr(function, "__module__", "").startswith("awa."):
        return None
    signature = inspect.signature(function, annotation_format=Format.STRING)
    if is_class:
        start, end = f"class {name}(", ")"
    else:
        result = _annotation(signature.return_annotation)
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            is_decorated = function is not thing  # by `contextmanager`
            result = result.replace("Iterator", "ContextManager", 1) if is_decorated else result
        keyword = "async def" if inspect.iscoroutinefunction(function) else "def"
        start, end = f"{keyword} {name}(", f") -> {result}"
    parameters = _parameters(signature)
    line = f"{start}{', '.join(parameters)}{end}"
    if len(line) <= LINE_MAX_CHARS:
        return line
    return "\n".join([start, *(f"    {parameter}," for parameter in parameters), end])


def _parameters(signature: inspect.Signature) -> list[str]:
    """Return the parameters without `self`, and the markers `/` and `*`."""
    positional_only: list[str] = []
    others: list[str] = []
    for name, parameter in signature.parameters.items():
        if name == "self":
            continue
        stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
        text = f"{stars}{name}: {_annotation(parameter.annotation)}"
        if parameter.default is not parameter.empty:
            text += f" = {_default(parameter.default)}"
        if parameter.kind is parameter.KEYWORD_ONLY and not any(p[0] == "*" for p in others):
            others.append("*")
        (positional_only if parameter.kind is parameter.POSITIONAL_ONLY else others).append(text)
    return [*positional_only, "/", *others] if positional_only else others


def _annotation(annotation: object) -> str:
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return MODULE_PREFIX.sub("", text)


def _default(value: object) -> str:
    """Return a default value. A sentinel is shown as `...`, as in a stub."""
    if isinstance(value, enum.StrEnum):
        return repr(value.value)
    if inspect.isclass(value):
        return value.__name__
    return "..." if repr(value).startswith("<") else repr(value)
