"""`manage.py awa_worker`: `awa worker run` for Django's tasks, with the same options."""

from typing import Any

import typer
from django.core.management.base import CommandParser
from django.db import connections

from awa.apps.commands import worker
from awa.contrib.django.databases import main_database
from awa.contrib.django.management.commands.awa import ScriptCommand, add_database_option, run_awa


class Command(ScriptCommand):
    """Run tasks and maintenance."""

    help = "Run Django tasks until Ctrl-C or SIGTERM. Default queues: those of TASKS and tasks."

    def add_arguments(self, parser: CommandParser) -> None:
        """Add the options."""
        for option in _worker_options():
            spec: dict[str, Any] = {
                "action": "append" if option.multiple else "store",
                "metavar": option.metavar and option.metavar.partition("[:")[0],
            }
            if option.is_flag:
                spec = {"action": "store_true"}
            text = option.help.replace("%", "%%")
            parser.add_argument(option.opts[0], dest=option.name, help=text, **spec)
        add_database_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        """Run until SIGINT or SIGTERM."""
        alias = options["database"] or main_database()
        command = ["worker", "run", f"awa.contrib.django.worker:client_{alias}"]
        for option in _worker_options():
            if option.is_flag:
                command += option.opts[:1] if options[option.name] else []
                continue
            values = options[option.name] if option.multiple else [options[option.name]]
            command += [f"{option.opts[0]}={value}" for value in values or () if value is not None]
        for connection in connections.all(initialized_only=True):
            if not connection.in_atomic_block:  # a TestCase needs its transaction afterwards
                connection.close()
        run_awa(command, options)


def _worker_options() -> list[Any]:
    group: Any = typer.main.get_command(worker.app)
    return [param for param in group.commands["run"].params if param.param_type_name == "option"]
