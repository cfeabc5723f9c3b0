"""Every command, page and reading endpoint, with arguments that name the objects of `breadth`.

The lists come from the command tree and the routes. A new parameter needs a value in `VALUES`, and
a command that needs options an entry in `OPTIONS`.
"""

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

import typer
from fastapi import FastAPI

from awa.apps.commands.main import app as commands_app
from awa.toolkit.http.errors import all_routes

SEARCH = "tag:all"
VALUES = {
    **dict.fromkeys(("words", "text", "search"), SEARCH),
    "queue": "queue-1",
    "kind": "kind-1",
    "name": "kind-1",
    "release": "v1",
    "priority": "1",
    "when": "@daily",
    "since": "1d",
    "before": "2000-01-01",
    "run_at": "2h",
    "signal_id": "1",
    "callback_id": "00000000-0000-0000-0000-000000000000",
}
OPTIONS = {
    "enqueue": "--kind kind-1 --queue queue-1",
    "job edit-args": "--set n=1",
    "bulk move": "--to queue-2",
    "bulk set-priority": "--priority 1",
    "bulk reschedule": "--shift 1h",
    "bulk add-tags": "--tag new",
    "bulk remove-tags": "--tag all",
    "bulk dedupe": "--per arg:n",
    "bulk edit-args": "--set n=1",
    "bulk set-concurrency": "--limit 1",
    "bulk set-kind": "--to kind-2",
    "bulk set-max-attempts": "--max-attempts 9",
    "bulk signal": "--name paid",
    "bulk change": "--priority 1",
    "rule limit": "--rate 5/s",
    "rule fair": "--per arg:n",
    "rule change": "--for 2h",
    "queue limit": "--max-running 5",
    "cron change": "--kind kind-1 --to-queue queue-2",
    **dict.fromkeys(("cron pause", "cron resume", "cron remove"), "--search kind"),
    "callback fail": "--error declined",
}
# These run until they are stopped, need a program or another server, or are other names for `bulk`.
SKIPPED = re.compile(
    r"demo|dev|serve|bench|.* (run|check)|citus .*|storage convert|batch-ops .*"
    r"|/api/stats/events|/static/.*|/login"
)
# These control an operation that hasn't ended.
CONTROLS = re.compile(r"bulk (pause|resume|change|stop|continue)|.*/continue")
QUERIES = {
    "/operations/new": f"?q={SEARCH}&op_kind=cancel&check=1",
    "/rules/new": f"?q={SEARCH}&action=hold&check=1",
    "/cron/change": "?search=kind",
    "/jobs/suggestions": "?q=queue:q",
    "/api/jobs/groups": "?by=queue",
}


def commands(ids: Mapping[str, str]) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the arguments of each command. It only previews, if it can."""
    for name, command in _leaves("", typer.main.get_command(commands_app)):
        if SKIPPED.fullmatch(name):
            continue
        values = _values(name, ids)
        arguments = [*name.split(), *shlex.split(OPTIONS.get(name, ""))]
        for one in command.params:
            if one.param_type_name == "argument" and "--search" not in arguments:
                arguments.append(values[one.name])
            elif one.required and one.opts[0] not in arguments:
                arguments += [one.opts[0], values[one.name]]
        # The preview of a migration needs a fleet.
        flags = {flag for one in command.params for flag in one.opts if name != "migrate"}
        yield name, arguments + [flag for flag in ("--preview", "--yes") if flag in flags][:1]


def pages(app: FastAPI, ids: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the path and an address of each page, and of each endpoint that only reads."""
    route: Any
    for route in all_routes(app):
        if "GET" not in route.methods or SKIPPED.fullmatch(path := route.path_format):
            continue
        values = _values(path, ids)
        about = "rule" if "rules" in path else "operation" if "op" in path else "job"
        values |= {"id": values[f"{about}_id"]} | ({"name": "queue-1"} if "queue" in path else {})
        required = (
            one.name for one in route.dependant.query_params if one.field_info.is_required()
        )
        query = "&".join(f"{name}={values[name]}" for name in required)
        yield path, path.format(**values) + QUERIES.get(path, query and f"?{query}")


def _values(name: str, ids: Mapping[str, str]) -> dict[str, str]:
    return {**VALUES, **ids, "operation_id": ids["waiting" if CONTROLS.fullmatch(name) else "done"]}


def _leaves(name: str, command: Any) -> Iterator[tuple[str, Any]]:
    if not hasattr(command, "list_commands"):
        yield name.strip(), command
        return
    context = typer.Context(command)
    for child in command.list_commands(context):
        yield from _leaves(f"{name} {child}", command.get_command(context, child))
