"""The parts of the documentation that are derived from the code. `make wording` renews them.

A page marks such a part with `<!-- generated: NAME -->` and `<!-- end -->`. The repository holds
its short form, with all names. The site has the full form, with all descriptions.
"""

import dataclasses
import importlib
import inspect
import json
import pkgutil
import re
import textwrap
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import typer
from fastapi.routing import APIRoute

import awa
from awa.apps.commands.main import app
from awa.apps.maintenance.maintenance import duties
from awa.apps.server.app import create_app
from awa.batch.kinds import KINDS, Undo
from awa.core.deprecated import FORMER_METRICS
from awa.core.settings import variables_of
from awa.toolkit.http.access import right_of
from awa.toolkit.http.errors import all_routes

ROOT = Path(__file__).parents[2]
PART = re.compile(r"(?P<start><!-- generated: (?P<name>\w+) -->\n).*?(?=<!-- end -->)", re.S)
MODULES = (
    *("awa", "awa.bridge", "awa.testing", "awa.asgi"),
    *("awa.contrib.starlette", "awa.contrib.opentelemetry", "awa.contrib.sentry"),
)
INTERNAL_MEMBERS = {"node_factory", "connect_listener", "make"}
# Other pages describe the members of these classes.
DESCRIBED_ELSEWHERE = (awa.AwaError, awa.Settings, awa.JobFilter, awa.Draft)
# Public names that have no docstring of their own.
OTHER_NAMES = {
    "awa.CallNext": "The type of the second argument of a middleware.",
    "awa.FollowUp": "Another name for `Draft`.",
    "awa.bridge": "The module [`awa.bridge`](#awabridge).",
    "awa.metrics_registry": "The Prometheus registry with [Awa's metrics](events.md).",
    "awa.shared_task": "As `client.task`, for packages that have no client.",
    "awa.step": "`await awa.step(function, …)` runs a function inside a "
    "[workflow](../guide/workflows.md) and records its result. "
    "`awa.step.options(name=…, timeout=…, max_attempts=…)` returns it with options.",
    "awa.testing.drain_sync": "As `drain`, for `awa.Client`.",
    "awa.testing.reset_sync": "As `reset`, for `awa.Client`.",
    "awa.testing.run_job_sync": "As `run_job`, for `awa.Client`.",
    "awa.testing.twin": "The deprecated name of `copy_client`.",
}
ROLE_OF_RIGHT = {
    **dict.fromkeys(("open", "log_in"), "none"),
    **dict.fromkeys(("read", "preview"), "viewer"),
    **dict.fromkeys(("change", "respond"), "operator"),
    "admin": "admin",
}


def renewed(text: str, *, full: bool = False) -> str:
    """Return a page with its generated parts up to date."""
    return PART.sub(lambda part: f"{part['start']}\n{PARTS[part['name']](full)}\n\n", text)


def python(full: bool) -> str:
    """Return the public names of each module, and the members of their classes."""
    parts = []
    for module in map(importlib.import_module, MODULES):
        things = {name: getattr(module, name) for name in _public_names(module)}
        parts.append(f"## `{module.__name__}`")
        if full:
            parts += [_entry(module.__name__, name, thing) for name, thing in things.items()]
            continue
        parts.append(_wrapped(_names(things)))
        for name, thing in things.items():
            if members := _members(thing) if getattr(thing, "__name__", "") == name else []:
                parts += [f"### {name}", _summaries(thing, members)]
    return "\n\n".join(parts)


def _summaries(kind: type, members: list[str]) -> str:
    """Return the attributes of a class, and the first sentence about each of its methods."""
    methods = {name: getattr(kind, name, None) for name in members}
    methods = {name: one for name, one in methods.items() if inspect.isroutine(one)}
    items = [_item(f"`{name}`: {_summary(inspect.getdoc(one))}") for name, one in methods.items()]
    attributes = _wrapped(_names(name for name in members if name not in methods))
    return "\n\n".join(filter(None, [attributes, "\n".join(items)]))


def _summary(text: str | None) -> str:
    return re.split(r"(?<=\.) (?=[A-Z`])", " ".join((text or "").split()))[0]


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
    options = {"members": _members(thing) or False}
    return f"::: {thing.__module__}.{name}\n    options: {json.dumps(options)}"


def commands(full: bool) -> str:
    """Return all commands with their arguments and options."""
    root = typer.main.get_command(app)
    parts = [_options(root) if full else _item(f"all commands: {_names(_flags(root))}")]
    for name, command in _children(root):
        leaves = dict(_leaves(f"awa {name}", command))
        if full:
            parts.append(f"### awa {name}")
            for path, leaf in leaves.items():
                parts += [f"#### {path}"] if len(leaves) > 1 else []
                parts += [f"`{_usage(path, leaf)}`", _help(leaf), _options(leaf)]
            continue
        flags = {path: _flags(leaf) for path, leaf in leaves.items()}
        first, *others = flags.values()
        shared = [flag for flag in first if others and all(flag in other for other in others)]
        parts += [_item(f"all of `awa {name}`: {_names(shared)}")] if shared else []
        for path, leaf in leaves.items():
            own = _names(flag for flag in flags[path] if flag not in shared)
            parts.append(_item(f"`{_usage(path, leaf)}`: {_summary(leaf.help)} {own}"))
    return ("\n\n" if full else "\n").join(filter(None, parts))


def _children(group: Any) -> list[tuple[str, Any]]:
    context = typer.Context(group)
    found = [(name, group.get_command(context, name)) for name in group.list_commands(context)]
    return [(name, command) for name, command in found if not command.hidden]


def _leaves(path: str, command: Any) -> Iterator[tuple[str, Any]]:
    if not hasattr(command, "list_commands"):
        yield path, command
        return
    for name, child in _children(command):
        yield from _leaves(f"{path} {name}", child)


def _usage(path: str, command: Any) -> str:
    arguments = [one for one in command.params if one.param_type_name == "argument"]
    names = [one.name.upper() if one.required else f"[{one.name.upper()}]" for one in arguments]
    return " ".join([path, *names])


def _parameters(command: Any) -> list[Any]:
    return [one for one in command.params if not getattr(one, "hidden", False)]


def _flags(command: Any) -> list[str]:
    flags = [flag for one in _parameters(command) for flag in (*one.opts, *one.secondary_opts)]
    return [flag for flag in flags if flag.startswith("--")]


def _options(command: Any) -> str:
    items = []
    for one in _parameters(command):
        is_option = one.param_type_name == "option"
        names = _names(one.opts + one.secondary_opts if is_option else [one.name.upper()])
        value = f" `{one.metavar}`" if is_option and one.metavar else ""
        default = f" Default: `{one.default}`." if one.default else ""
        items.append(f"- {names}{value}: {_help(one)}{default}")
    return "\n".join(items)


def _help(thing: Any) -> str:
    return (thing.help or "").replace("<", "&lt;").replace("[", "&#91;").replace("*", "&#42;")


def endpoints(full: bool) -> str:
    """Return the endpoints of the HTTP API with the role that they need."""
    application = create_app("postgresql:///unused")
    routes = {
        (route.path_format, method): route
        for route in all_routes(application)
        if isinstance(route, APIRoute) and re.match(r"/api/|/healthz|/readyz|/metrics", route.path)
        for method in route.methods
    }
    by_role: dict[str, list[str]] = {role: [] for role in ROLE_OF_RIGHT.values()}
    parts = []
    for (path, method), route in sorted(routes.items()):
        role = ROLE_OF_RIGHT[right_of(route.endpoint).value]
        by_role[role].append(f"{method} {path}")
        if full:
            described = application.openapi()["paths"].get(path, {}).get(method.lower(), {})
            parts += [f"### `{method} {path}`", route.description, _signature(role, described)]
    items = [_item(f"**{role}**: {_names(names)}") for role, names in by_role.items()]
    return "\n\n".join(parts) if full else "\n".join(items)


def _signature(role: str, described: dict[str, Any]) -> str:
    """Return what an endpoint takes and returns, from its OpenAPI description."""
    query = [one["name"] for one in described.get("parameters", ()) if one["in"] == "query"]
    results = [one for status, one in described.get("responses", {}).items() if status < "3"]
    facts = {
        "Role": role,
        "Query": _names(query),
        "Body": _objects(described.get("requestBody")),
        "Response": _objects(results),
    }
    return "\n".join(f"- {name}: {fact}" for name, fact in facts.items() if fact)


def _objects(schema: object) -> str:
    names = dict.fromkeys(re.findall(r"#/components/schemas/(\w+)", json.dumps(schema)))
    return " or ".join(f"[{name}](#{name.lower()})" for name in names)


def fields(full: bool) -> str:
    """Return the fields of the objects that the HTTP API takes and returns."""
    schemas = create_app("postgresql:///unused").openapi()["components"]["schemas"]
    if not full:
        listed = ("SubmitRequest", "OperationChange", "Operation", "Hold")
        return "\n".join(_item(f"**{n}**: {_names(schemas[n]['properties'])}") for n in listed)
    parts = []
    for name, schema in schemas.items():
        items = [
            f"- `{field}` {_objects(one)}".rstrip() + _described(one)
            for field, one in schema.get("properties", {}).items()
        ]
        parts += [f"### {name}", schema.get("description"), _names(schema.get("enum", ()))]
        parts.append("\n".join(items))
    return "\n\n".join(filter(None, parts))


def _described(schema: dict[str, Any]) -> str:
    return f": {schema['description']}" if "description" in schema else ""


def settings(_full: bool) -> str:
    """Return the settings with their defaults and limits."""
    items = []
    for field in dataclasses.fields(awa.Settings):
        meta, values = field.metadata, ""
        if "least" in meta:
            values = f" = {field.default:g} ({meta['least']:,.10g} to {meta['greatest']:,.10g})"
        items.append(_item(f"`{variables_of(field)[0]}`{values}: {meta['about']}"))
    return "\n".join(items)


def all_metrics() -> dict[str, Any]:
    """Return the Prometheus collector of each metric, by the name under which it is served."""
    for module in pkgutil.walk_packages(awa.__path__, "awa."):
        if not module.name.startswith(("awa.contrib", "awa.apps.demo", "awa.__main__")):
            importlib.import_module(module.name)
    return {
        metric._name + "_total" * (metric._type == "counter"): metric
        for metric in awa.metrics_registry._collector_to_names
        if metric._name.startswith("awa_")  # examples in the guides register their own
    }


def metrics(_full: bool) -> str:
    """Return the metrics with their labels, except for deprecated names."""
    former = {former[0] for former in FORMER_METRICS.values()}
    items = defaultdict(list)
    for name, metric in sorted(all_metrics().items()):
        labels = f"{{{','.join(metric._labelnames)}}}" if metric._labelnames else ""
        if name not in former:
            items[metric._type].append(_item(f"`{name}{labels}`: {metric._documentation}"))
    return "\n\n".join(
        f"### {kind.title()}s\n\n" + "\n".join(items[kind]) for kind in sorted(items)
    )


def maintenance(_full: bool) -> str:
    """Return the duties of the maintenance leader with their intervals."""
    return _wrapped(
        ", ".join(f"`{one.name}` ({one.interval_s:g})" for one in duties(awa.Settings()))
    )


def kinds(_full: bool) -> str:
    """Return the kinds of batch operations."""
    rows = [
        (
            f"`{kind.name}`",
            f"`{json.dumps(spec, separators=(',', ':'))}`" if (spec := kind.example()) else "",
            ", ".join(one for one in awa.JobState if kind is not Undo and one in kind.eligible),
            kind.__doc__ or "",
        )
        for kind in (*KINDS.values(), Undo)
    ]
    return _table(("kind", "example spec", "jobs in state", "effect"), rows)


def decisions(_full: bool) -> str:
    """Return a link to each decision record."""
    return "\n".join(
        f"- [{path.read_text().partition(chr(10))[0].removeprefix('# ')}]({path.name})"
        for path in sorted((ROOT / "docs/adr").glob("[0-9]*.md"))
    )


def _names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _wrapped(text: str, indent: str = "") -> str:
    whole_spans = re.sub(r"`[^`]+`", lambda span: span[0].replace(" ", "\0"), text)
    return textwrap.fill(
        whole_spans, 100, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    ).replace("\0", " ")


def _item(text: str) -> str:
    return _wrapped(f"- {text}", "  ")


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(
        " ".join(f"| {' | '.join(cell.replace('|', '&#124;') for cell in row)} |".split())
        for row in (head, ["---"] * len(head), *rows)
    )


PARTS: dict[str, Callable[[bool], str]] = {
    part.__name__: part
    for part in (
        python,
        commands,
        endpoints,
        fields,
        settings,
        metrics,
        maintenance,
        kinds,
        decisions,
    )
}

if __name__ == "__main__":
    for page in (ROOT / "docs").rglob("*.md"):
        page.write_text(renewed(page.read_text()))
