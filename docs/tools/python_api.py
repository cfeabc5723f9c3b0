"""The pages of the Python API, in docs/reference/api. Each public name is on one of them."""

import importlib
import inspect
import json
from collections.abc import Callable, Iterator
from functools import cached_property, partial
from typing import Any, get_args, get_origin, get_type_hints

from docs.tools.docstrings import as_markdown, docstring_of, entries, sections
from docs.tools.markup import code_list, wrapped
from docs.tools.signatures import signature_of

import awa
from awa.batch.client.bulk.methods import Bulk

MODULES = {
    "testing": ("awa.testing",),
    "integrations": (
        *("awa.bridge", "awa.asgi", "awa.contrib.celery", "awa.contrib.oidc"),
        *("awa.contrib.starlette", "awa.contrib.opentelemetry", "awa.contrib.sentry"),
    ),
}
CLIENT_NAMES = {
    "AsyncClient",
    "Client",
    "Fleet",
    "Node",
    "Settings",
    "Transaction",
    "bridge",
    "__version__",
}
RESULT_NAMES = {"BulkPreview", "Operation"}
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
# Applications receive instances of these classes, and never call their constructors.
NOT_CONSTRUCTED = (awa.FunctionTask, awa.OnCancel, awa.Transaction)
# Public names that have no docstring of their own.
OTHER_NAMES = {
    "awa.CallNext": "The type of the second argument of a middleware.",
    "awa.FollowUp": "Another name for `Draft`.",
    "awa.__version__": "The installed version of Awa, as text.",
    "awa.bridge": "The module [`awa.bridge`](integrations.md#awabridge).",
    "awa.metrics_registry": "The Prometheus registry with [Awa's metrics](../events.md).",
    "awa.shared_task": "Declares a task in a package that has no client. It takes the same "
    "arguments as `client.task`. Register these tasks with `client.autodiscover_tasks`.",
    "awa.testing.drain_sync": "The synchronous version of `drain`, for `awa.Client`.",
    "awa.testing.reset_sync": "The synchronous version of `reset`, for `awa.Client`.",
    "awa.testing.run_job_sync": "The synchronous version of `run_job`, for `awa.Client`.",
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
        if not isinstance(method, cached_property)  # it counts as a routine
    }
    methods |= {"awa.step": awa.step.__call__, "awa.step.options": awa.step.options}
    methods |= {f"awa.AsyncClient.bulk.{name}": getattr(Bulk, name) for name in _members(Bulk)}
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
    if name in RESULT_NAMES:
        return "operating"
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


def django(full: bool) -> str:
    """Return the names that Django projects import. The client's inherited methods are left out."""
    backend = importlib.import_module("awa.contrib.django.backend")
    clients = importlib.import_module("awa.contrib.django.clients")
    parts = [f"## `{backend.__name__}`", *_described(backend, ["draft", "retries"], full)]
    synchronous = sorted(name for name in vars(clients.DjangoClient) if name.endswith("_sync"))
    parts += [
        "## `awa.contrib.django.worker`",
        "### `client`",
        as_markdown(inspect.cleandoc(clients.DjangoClient.__doc__)),  # without the constructor
        wrapped(f"Synchronous methods: {code_list(synchronous)}"),
    ]
    return "\n\n".join(parts)


def operating(full: bool) -> str:
    """Return the client's methods for operators, by feature."""
    parts = []
    for package, title in OPERATING.items():
        members = _members_from(package)
        parts.append(f"## {title}")
        if full:
            parts += [f"::: {base.__module__}.{base.__name__}.{n}" for n, base in members.items()]
        else:
            parts += _member_entries(awa.AsyncClient, list(members), "###")
    return "\n\n".join(parts)


def bulk(_full: bool) -> str:
    """Return the methods of `client.bulk`. The site's directives would show every overload."""
    shared = ["submit", "wait", "get", "pause", "resume", "stop", "undo"]
    of_kinds = [name for name in _members(Bulk) if name not in shared]
    parts = ["## For all kinds", *_member_entries(Bulk, shared, "###")]
    parts += ["## The kinds", *_member_entries(Bulk, of_kinds, "###")]
    return "\n\n".join(parts)


def result_types(full: bool) -> str:
    """Return the types that the client's methods return, except those that other pages have."""
    kinds = {
        kind.__name__: kind
        for name, method in inspect.getmembers(awa.AsyncClient, inspect.isfunction)
        if not name.startswith("_")
        for kind in _classes_in(get_type_hints(method)["return"])
        if kind.__module__.startswith("awa.") and kind.__name__ not in awa.__all__
    }
    kinds |= {name: getattr(awa, name) for name in RESULT_NAMES}
    parts = []
    for name, kind in sorted(kinds.items()):
        if full:
            parts.append(f'::: {kind.__module__}.{name}\n    options: {{"members": false}}')
        else:
            parts += [f"### `{name}`", as_markdown(docstring_of(kind))]
        if not _fields_in_docstring(kind):
            parts.append(wrapped(f"Fields: {code_list(_members(kind))}"))
    return "\n\n".join(parts)


def _classes_in(annotation: Any) -> Iterator[type]:
    """Yield the classes that an annotation such as `list[Operation]` mentions."""
    if inspect.isclass(kind := get_origin(annotation) or annotation):
        yield kind
    for argument in get_args(annotation):
        yield from _classes_in(argument)


def _members_from(package: str) -> dict[str, type]:
    """Return the client's members that a package defines, each with its class."""
    prefix = f"awa.{package}.client"
    bases = [base for base in awa.AsyncClient.__mro__ if base.__module__.startswith(prefix)]
    members = {name: base for base in bases for name in vars(base) if not name.startswith("_")}
    return dict(sorted(members.items()))


def _described(module: Any, names: list[str], full: bool) -> list[str]:
    """Return the entries of these names: directives for the site, or else plain Markdown."""
    parts = []
    for name in names:
        thing = getattr(module, name)
        if text := OTHER_NAMES.get(f"{module.__name__}.{name}"):
            parts += [f"### `{name}`", wrapped(text)]
        elif thing is awa.step:  # an instance, which mkdocstrings would describe as an attribute
            parts += ["### `step`", as_markdown(docstring_of(type(thing)))]
            parts += [_markdown("step", thing.__call__), "#### `step.options`"]
            parts += [_markdown("step.options", thing.options)]
        elif full:
            options = {"members": _own_members(thing) or False}
            parts.append(f"::: {thing.__module__}.{name}\n    options: {json.dumps(options)}")
        else:
            parts += [f"### `{name}`", _markdown(name, thing)]
            parts += _member_entries(thing, _own_members(thing), "####")
    return parts


def _own_members(thing: Any) -> list[str]:
    """Return the members that are described together with their class."""
    elsewhere = [name for package in OPERATING for name in _members_from(package)]
    if thing is not awa.AsyncClient:
        return [name for name in _members(thing) if name not in _fields_in_docstring(thing)]
    return [name for name in _members(thing) if name not in elsewhere]


def _fields_in_docstring(kind: type) -> set[str]:
    """Return the attributes that the docstring of their class describes."""
    text = sections(inspect.getdoc(kind) or "")
    return {name for title in ("Args", "Attributes") for name, _ in entries(text.get(title, ""))}


def _member_entries(kind: type, names: list[str], heading: str) -> list[str]:
    """Return the attributes and methods of a class as Markdown."""
    attributes, methods = [], []
    for name in names:
        member = getattr(kind, name, None)
        if isinstance(member, property | cached_property):
            methods += [f"{heading} `{name}`", as_markdown(docstring_of(member))]
        elif inspect.isroutine(member):
            methods += [f"{heading} `{name}`", _markdown(name, member)]
        else:
            attributes.append(name)
    return [wrapped(f"Members: {code_list(attributes)}"), *methods] if attributes else methods


def _markdown(name: str, thing: Any) -> str:
    """Return the signature and the docstring of a function or class."""
    signature = None if thing in (*NOT_CONSTRUCTED, awa.Settings) else signature_of(name, thing)
    text = as_markdown(docstring_of(thing))
    return f"```py\n{signature}\n```\n\n{text}" if signature else text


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
    if thing is awa.Client:
        names -= set(_members(awa.AsyncClient)) - {"transaction"}
    if thing is awa.Fleet:
        names &= vars(thing).keys()
    return sorted(names - INTERNAL_MEMBERS)


PARTS: dict[str, Callable[[bool], str]] = {
    **{
        f"api_{page}": partial(names_of_awa, page)
        for page in ("client", "tasks", "workflows", "errors")
    },
    **{f"api_{page}": partial(modules, page) for page in MODULES},
    "api_bulk": bulk,
    "api_django": django,
    "api_operating": operating,
    "api_result_types": result_types,
}
