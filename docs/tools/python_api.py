"""The pages of the Python API, in docs/reference/api. Each public name is on one of them."""

import importlib
import inspect
import json
from collections.abc import Callable
from functools import partial
from typing import Any

from docs.tools.markup import bullet, code_list, first_sentence, wrapped

import awa

MODULES = {
    "testing": ("awa.testing",),
    "integrations": (
        *("awa.bridge", "awa.asgi"),
        *("awa.contrib.starlette", "awa.contrib.opentelemetry", "awa.contrib.sentry"),
    ),
}
CLIENT_NAMES = {"AsyncClient", "Client", "Fleet", "Node", "Settings", "Transaction", "bridge"}
# The client's methods from these packages have a page of their own.
OPERATING = {
    "queues": "Queues",
    "batch": "Bulk operations",
    "rules": "Rules",
    "dead_letters": "Dead letters",
    "cron": "Schedules",
    "timeline": "Timeline",
}
INTERNAL_MEMBERS = {"node_factory", "connect_listener", "make"}
# Other pages describe the members of these classes.
DESCRIBED_ELSEWHERE = (awa.AwaError, awa.Settings, awa.JobFilter, awa.Draft)
# Public names that have no docstring of their own.
OTHER_NAMES = {
    "awa.CallNext": "The type of the second argument of a middleware.",
    "awa.FollowUp": "Another name for `Draft`.",
    "awa.bridge": "The module [`awa.bridge`](integrations.md#awabridge).",
    "awa.metrics_registry": "The Prometheus registry with [Awa's metrics](../events.md).",
    "awa.shared_task": "As `client.task`, for packages that have no client.",
    "awa.step": "`await awa.step(function, …)` runs a function inside a "
    "[workflow](../../guide/workflows.md) and records its result. "
    "`awa.step.options(name=…, timeout=…, max_attempts=…, wait=…)` returns it with options.",
    "awa.testing.drain_sync": "As `drain`, for `awa.Client`.",
    "awa.testing.reset_sync": "As `reset`, for `awa.Client`.",
    "awa.testing.run_job_sync": "As `run_job`, for `awa.Client`.",
    "awa.testing.twin": "The deprecated name of `copy_client`.",
}


def public_objects() -> dict[str, Any]:
    """Return every public function, class and method, by its full name."""
    paths = ["awa", *(path for paths in MODULES.values() for path in paths)]
    objects = {
        f"{module.__name__}.{name}": getattr(module, name)
        for module in map(importlib.import_module, paths)
        for name in _public_names(module)
    }
    methods = {
        f"{path}.{name}": method
        for path, kind in objects.items()
        if inspect.isclass(kind) and not issubclass(kind, DESCRIBED_ELSEWHERE)
        for name, method in inspect.getmembers(kind, inspect.isroutine)
        if not name.startswith("_") and name not in INTERNAL_MEMBERS
    }
    return {
        path: thing
        for path, thing in (objects | methods).items()
        if inspect.isclass(thing) or inspect.isroutine(thing)
        if (getattr(thing, "__module__", None) or "").startswith("awa.")
    }


def names_of_awa(page: str, full: bool) -> str:
    """Return the names of the package `awa` that belong on this page."""
    names = [name for name in awa.__all__ if _page_of(name) == page]
    return "\n\n".join(_described(awa, names, full))


def _page_of(name: str) -> str:
    thing = getattr(awa, name)
    module = getattr(thing, "__module__", "")
    if name in CLIENT_NAMES:
        return "client"
    if module.startswith("awa.workflows"):
        return "workflows"
    is_error = inspect.isclass(thing) and issubclass(thing, awa.AwaError)
    return "errors" if is_error or module == awa.AwaError.__module__ else "tasks"


def modules(page: str, full: bool) -> str:
    """Return the public names of the modules of this page."""
    parts = []
    for module in map(importlib.import_module, MODULES[page]):
        parts += [f"## `{module.__name__}`", *_described(module, _public_names(module), full)]
    return "\n\n".join(parts)


def operating(full: bool) -> str:
    """Return the client's methods for operators, by feature."""
    parts = []
    for package, title in OPERATING.items():
        members = _members_from(package)
        entries = [f"::: {base.__module__}.{base.__name__}.{n}" for n, base in members.items()]
        parts += [f"## {title}", *(entries if full else [_summaries(awa.AsyncClient, [*members])])]
    return "\n\n".join(parts)


def _members_from(package: str) -> dict[str, type]:
    """Return the client's members that a package defines, each with its class."""
    bases = [one for one in awa.AsyncClient.__mro__ if one.__module__ == f"awa.{package}.client"]
    members = {name: base for base in bases for name in vars(base) if not name.startswith("_")}
    return dict(sorted(members.items()))


def _described(module: Any, names: list[str], full: bool) -> list[str]:
    things = {name: getattr(module, name) for name in names}
    if full:
        return [_entry(module.__name__, name, thing) for name, thing in things.items()]
    parts = [wrapped(code_list(things))]
    for name, thing in things.items():
        if members := _own_members(thing) if getattr(thing, "__name__", "") == name else []:
            parts += [f"### {name}", _summaries(thing, members)]
    return parts


def _own_members(thing: Any) -> list[str]:
    """Return the members that are described together with their class."""
    elsewhere = [name for package in OPERATING for name in _members_from(package)]
    return [n for n in _members(thing) if thing is not awa.AsyncClient or n not in elsewhere]


def _summaries(kind: type, members: list[str]) -> str:
    """Return the attributes of a class, and the first sentence about each of its methods."""
    methods = {name: getattr(kind, name, None) for name in members}
    methods = {name: one for name, one in methods.items() if inspect.isroutine(one)}
    items = [
        bullet(f"`{name}`: {first_sentence(inspect.getdoc(one))}") for name, one in methods.items()
    ]
    attributes = wrapped(code_list(name for name in members if name not in methods))
    return "\n\n".join(filter(None, [attributes, "\n".join(items)]))


def _public_names(module: Any) -> list[str]:
    own = [n for n, v in vars(module).items() if getattr(v, "__module__", "") == module.__name__]
    return [name for name in getattr(module, "__all__", own) if not name.startswith("_")]


def _members(thing: Any) -> list[str]:
    """Return the public members of a class. Those that clients share are listed only once."""
    if not inspect.isclass(thing) or issubclass(thing, DESCRIBED_ELSEWHERE):
        return []
    names = {
        name
        for base in thing.__mro__
        if base.__module__.startswith("awa.")
        and (base is thing or base.__name__ not in awa.__all__)
        for name in (*vars(base), *inspect.get_annotations(base))
        if not name.startswith("_")
    }
    if thing in (awa.Client, awa.Fleet):
        names -= set(_members(awa.AsyncClient))
    return sorted(names - INTERNAL_MEMBERS)


def _entry(module: str, name: str, thing: Any) -> str:
    """Return the directive with which mkdocstrings describes an object."""
    if not (inspect.isclass(thing) or inspect.isfunction(thing)) or thing.__name__ != name:
        return f"### {name}\n\n{OTHER_NAMES[f'{module}.{name}']}"
    options = {"members": _own_members(thing) or False}
    return f"::: {thing.__module__}.{name}\n    options: {json.dumps(options)}"


PARTS: dict[str, Callable[[bool], str]] = {
    **{
        f"api_{page}": partial(names_of_awa, page)
        for page in ("client", "tasks", "workflows", "errors")
    },
    **{f"api_{page}": partial(modules, page) for page in MODULES},
    "api_operating": operating,
}
