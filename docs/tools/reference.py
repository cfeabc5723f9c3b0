"""The parts of the documentation that are derived from the code. `make wording` renews them.

A page marks such a part with `<!-- generated: NAME -->` and `<!-- end -->`. The repository holds
its short form, with all names. The site has the full form, with all descriptions.
"""

import dataclasses
import importlib
import json
import pkgutil
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import typer
from docs.tools import python_api
from docs.tools.markup import bullet, code_list, first_sentence, table, wrapped
from fastapi.routing import APIRoute

import awa
from awa.apps.commands.main import app
from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.apps.server.app import create_app
from awa.batch.kinds import KINDS, Undo
from awa.batch.kinds.effects import Effect
from awa.batch.request.consequences.change import cases_of
from awa.core.query.ties import TIES
from awa.core.settings import variables_of
from awa.rules.defining.actions import ACTIONS
from awa.toolkit.http.access import right_of
from awa.toolkit.http.errors import all_routes

ROOT = Path(__file__).parents[2]
PART = re.compile(r"(?P<start><!-- generated: (?P<name>\w+) -->\n).*?(?=<!-- end -->)", re.S)
ROLE_OF_RIGHT = {
    **dict.fromkeys(("open", "log_in"), "none"),
    **dict.fromkeys(("read", "preview"), "viewer"),
    **dict.fromkeys(("change", "respond"), "operator"),
    "admin": "admin",
}


def renewed(text: str, *, full: bool = False) -> str:
    """Return a page with its generated parts up to date."""
    return PART.sub(lambda part: f"{part['start']}\n{PARTS[part['name']](full)}\n\n", text)


def commands(full: bool) -> str:
    """Return all commands with their arguments and options."""
    root = typer.main.get_command(app)
    parts = [_options(root) if full else bullet(f"all commands: {code_list(_flags(root))}")]
    common = _options_of_operations(root)
    for name, command in _children(root):
        leaves = dict(_leaves(f"awa {name}", command))
        repeated = _same_as_in_bulk(root, leaves) if name == "batch-ops" else []
        leaves = {path: leaf for path, leaf in leaves.items() if path not in repeated}
        if full:
            parts.append(f"### awa {name}")
        if repeated:
            parts.append(bullet(f"the same as in `awa bulk`: {code_list(repeated)}"))
        if full:
            for path, leaf in leaves.items():
                parts += [f"#### {path}"] if len(leaves) > 1 else []
                parts += [f"`{_usage(path, leaf)}`", _help(leaf), _options(leaf)]
            continue
        flags = {path: _flags(leaf) for path, leaf in leaves.items()}
        shared = _in_all(list(flags.values()))
        parts += [bullet(f"all of `awa {name}`: {code_list(shared)}")] if shared else []
        if name == "bulk":
            parts.append(bullet(f"the *options of operations*: {code_list(common)}"))
        for path, leaf in leaves.items():
            own = _abridged([flag for flag in flags[path] if flag not in shared], common)
            parts.append(bullet(f"`{_usage(path, leaf)}`: {first_sentence(leaf.help)} {own}"))
    return ("\n\n" if full else "\n").join(filter(None, parts))


def _same_as_in_bulk(root: Any, leaves: dict[str, Any]) -> list[str]:
    """Return the commands that `awa bulk` has with the same name, help and options."""
    in_bulk = [(name, leaf.help, _flags(leaf)) for name, leaf in _children(root.commands["bulk"])]
    return [
        path for path, leaf in leaves.items() if (leaf.name, leaf.help, _flags(leaf)) in in_bulk
    ]


def _in_all(flags: list[list[str]]) -> list[str]:
    """Return the options that several commands share."""
    return [one for one in flags[0] if all(one in other for other in flags)] if flags[1:] else []


def _options_of_operations(root: Any) -> list[str]:
    """Return the options that the commands of all kinds of operation share."""
    in_bulk = [_flags(leaf) for _, leaf in _children(root.commands["bulk"])]
    return _in_all([flags for flags in in_bulk if "--spec" in flags])


def _abridged(flags: list[str], common: list[str]) -> str:
    """Return a list of options. If it has all options of operations, it names them as a group."""
    if not set(common) <= set(flags):
        return code_list(flags)
    own = code_list(flag for flag in flags if flag not in common)
    return ", ".join(filter(None, [own, "*options of operations*"]))


def _children(group: Any) -> list[tuple[str, Any]]:
    context = typer.Context(group)
    return [(name, group.get_command(context, name)) for name in group.list_commands(context)]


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
        names = code_list(one.opts + one.secondary_opts if is_option else [one.name.upper()])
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
    items = [bullet(f"**{role}**: {code_list(names)}") for role, names in by_role.items()]
    return "\n\n".join(parts) if full else "\n".join(items)


def _signature(role: str, described: dict[str, Any]) -> str:
    """Return what an endpoint takes and returns, from its OpenAPI description."""
    query = [one["name"] for one in described.get("parameters", ()) if one["in"] == "query"]
    results = [one for status, one in described.get("responses", {}).items() if status < "3"]
    facts = {
        "Role": role,
        "Query": code_list(query),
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
        return "\n".join(bullet(f"**{n}**: {code_list(schemas[n]['properties'])}") for n in listed)
    parts = []
    for name, schema in schemas.items():
        items = [
            f"- `{field}` {_objects(one)}".rstrip() + _described(one)
            for field, one in schema.get("properties", {}).items()
        ]
        parts += [f"### {name}", schema.get("description"), code_list(schema.get("enum", ()))]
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
        items.append(bullet(f"`{variables_of(field)[0]}`{values}: {meta['about']}"))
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
    """Return the metrics with their labels."""
    items = defaultdict(list)
    for name, metric in sorted(all_metrics().items()):
        labels = f"{{{','.join(metric._labelnames)}}}" if metric._labelnames else ""
        items[metric._type].append(bullet(f"`{name}{labels}`: {metric._documentation}"))
    return "\n\n".join(
        f"### {kind.title()}s\n\n" + "\n".join(items[kind]) for kind in sorted(items)
    )


def maintenance(_full: bool) -> str:
    """Return the maintenance tasks of the maintenance leader with their intervals."""
    return wrapped(
        ", ".join(f"`{one.name}` ({one.interval_s:g})" for one in maintenance_tasks(awa.Settings()))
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
    return table(("kind", "example spec", "jobs in state", "effect"), rows)


def ties(_full: bool) -> str:
    """Return the ties, with their search terms."""
    return table(("term", "jobs that are"), [(f"`is:{n}`", tie.phrase) for n, tie in TIES.items()])


def effects(_full: bool) -> str:
    """Return the kinds and the actions of rules that have each effect."""
    names = {kind.name: kind.effect for kind in (*KINDS.values(), *ACTIONS.values())}
    rows = [
        (effect.name.lower(), code_list(n for n in names if effect in names[n]) or "only undos")
        for effect in Effect
    ]
    return table(("effect", "kinds and rules"), rows)


def consequences(_full: bool) -> str:
    """Return the effects that warn about each tie, and the effects that skip its jobs."""

    def effects_of(tie: str, *, skips: bool) -> str:
        return ", ".join(
            effect.name.lower()
            for effect in Effect
            if any(one.tie == tie and bool(one.case.skips) == skips for one in cases_of(effect))
        )

    names = [tie for tie in TIES if tie != "halting"]  # the row "sequential" covers those jobs
    rows = [(f"`{n}`", effects_of(n, skips=False), effects_of(n, skips=True)) for n in names]
    return table(("tie", "effects that warn", "effects that skip"), rows)


def consequence_texts(full: bool) -> str:
    """Return the sentences of the table by tie. The short form has skips, except for merges."""
    sentences = defaultdict(list)
    for effect in Effect:
        for applied in cases_of(effect):
            case = applied.case
            text = case.text.format(jobs=f"N {case.noun}s", detail="…")
            sentences[applied.tie, text, case.skips].append(effect.name.lower())
    rows = [
        (f"`{tie}`", ", ".join(dict.fromkeys(names)), text, f"`{reason}`" if reason else "")
        for wanted in TIES
        for (tie, text, reason), names in sentences.items()
        if tie == wanted and (full or (reason and set(names) != {"merges"}))
    ]
    return table(("tie", "effects", "the preview says", "skipped as"), rows)


PARTS: dict[str, Callable[[bool], str]] = {
    part.__name__: part
    for part in (
        commands,
        endpoints,
        fields,
        settings,
        metrics,
        maintenance,
        kinds,
        ties,
        effects,
        consequences,
        consequence_texts,
    )
} | python_api.PARTS

if __name__ == "__main__":
    for page in (ROOT / "docs").rglob("*.md"):
        page.write_text(renewed(page.read_text()))
