"""The commands of `awa`, in the order of --help. Only the one that runs is imported."""

import copy
import gc
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Final

import typer
from typer.core import TyperCommand, TyperGroup

from awa.apps.commands import help as help_page
from awa.core import lazy

# By panel and name: the function or `typer.Typer` below the package `awa`, and its line in --help.
PANELS: Final = {
    "Get started": {
        "demo": (
            "apps.commands.demo:demo",
            "Move a flood of jobs while workers run, and undo it.",
        ),
        "dev": ("apps.commands.demo:dev", "Run a database, example jobs and the console."),
        "migrate": ("apps.commands.schema:migrate", "Create or upgrade the schema."),
        "doctor": ("monitoring.cli:doctor", "Check the server, schema, workers and queues."),
    },
    "Operate": {
        "status": ("monitoring.status_cli:status", "Show the jobs and health of each database."),
        "why": ("jobs.causes.cli:why", "Find what recent failures have in common."),
        "enqueue": ("jobs.cli.enqueue:enqueue", "Add jobs."),
        "job": ("jobs.cli.jobs:app", "Show and change single jobs."),
        "bulk": ("batch.cli.bulk:app", "Change all jobs of a search, then watch or undo it."),
        "batch-ops": (
            "batch.cli.operations:general_app",
            "Use the general form of bulk, with JSON, from programs.",
        ),
        "rule": ("rules.cli:app", "Hold, limit, move or cancel present and future jobs."),
        "queue": ("queues.cli:app", "List, pause and limit queues."),
        "dlq": ("dead_letters.cli:app", "List dead letters, and choose which queues keep them."),
        "cron": ("cron.cli:app", "List, pause and trigger schedules."),
        "callback": ("callbacks.cli:app", "Respond to callbacks."),
        "workflow": ("apps.commands.workflow:app", "Show, signal and check workflows."),
        "release": ("releases.cli:app", "List deploys, and pause the workers of a release."),
        "events": ("timeline.cli:events", "List who changed what, when and why."),
    },
    "Run": {
        "worker": ("apps.commands.worker:app", "Run, list and check workers."),
        "maintenance": ("apps.commands.maintenance:app", "Run maintenance without handlers."),
        "serve": ("apps.commands.serve:serve", "Serve the console and the HTTP API."),
    },
    "Special setups": {
        "celery": ("contrib.celery.cli:app", "Check a Celery application before it moves to Awa."),
        "citus": ("apps.commands.citus:app", "Enqueue through the coordinator of Citus."),
        "storage": ("apps.commands.schema:app", "Show or convert the storage engine."),
        "bench": ("apps.commands.bench:bench", "Measure how fast jobs are enqueued and run."),
    },
}
_SOURCES: Final = {name: row[0] for rows in PANELS.values() for name, row in rows.items()}


@cache
def _load(name: str) -> Any:
    source = lazy.load(*f"awa.{_SOURCES[name]}".split(":"))
    if gc.get_freeze_count():  # `__main__` has done this for the modules that it imported
        gc.freeze()
    holder = typer.Typer()
    if isinstance(source, typer.Typer):
        holder.add_typer(source, name=name)
    else:
        holder.command(name)(source)
    command = typer.main.get_group(holder).commands[name]
    return help_page.use_for(command)


class _Loader(Mapping[str, Any]):
    def __getitem__(self, name: str) -> Any:
        return _load(name)

    def __iter__(self) -> Iterator[str]:
        return iter(_SOURCES)

    def __len__(self) -> int:
        return len(_SOURCES)


class Commands(TyperGroup):
    """The group of all commands."""

    def __init__(self, **attributes: Any) -> None:
        attributes["commands"] = _Loader()
        super().__init__(**attributes)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        return self.commands[cmd_name] if cmd_name in _SOURCES else None

    def format_help(self, ctx: Any, formatter: Any) -> None:
        listing = copy.copy(self)
        listing.commands = {
            name: TyperCommand(name, help=summary, rich_help_panel=panel)
            for panel, rows in PANELS.items()
            for name, (_, summary) in rows.items()
        }
        help_page.show(listing, ctx, formatter)
