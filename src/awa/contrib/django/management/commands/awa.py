"""`manage.py awa`: the `awa` commands, on the project's database."""

import os
import shlex
import sys
from argparse import REMAINDER, ArgumentParser
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import connections

from awa.apps.commands.main import main
from awa.apps.commands.script import Script
from awa.apps.supervisor.link import CONFIG_VARIABLE
from awa.contrib.django.databases import connection_string, main_database
from awa.contrib.django.test_runs import may_be_test_run
from awa.contrib.django.worker_settings import refuse_other_databases
from awa.core.errors import respellers
from awa.toolkit.cli.options import URL_VARIABLES, take_options
from awa.toolkit.hints import Spelling, script_prefix

DEBUG_VERBOSITY: Final = 3


class ScriptCommand(BaseCommand):
    """A command whose worker processes run the same script with the same command line."""

    def run_from_argv(self, argv: list[str]) -> None:
        """Note the script, unless a program has made up this command line."""
        script = Script.of_this_process()
        Script.current = script if argv[1] in sys.argv[1:] else None
        try:
            super().run_from_argv(argv)
        finally:
            Script.current = None

    def check(self, *args: Any, **options: Any) -> None:
        """Run the system checks, but not again in each worker process."""
        if CONFIG_VARIABLE not in os.environ:
            super().check(*args, **options)


class Command(ScriptCommand):
    """Run any command of Awa."""

    help = "Run an `awa` command on the project's database: manage.py awa job list"
    requires_system_checks = ()  # an unrelated mistake mustn't keep anybody from pausing a queue

    def add_arguments(self, parser: CommandParser) -> None:
        """Add the options."""
        add_database_option(parser)
        parser.add_argument(
            "args", nargs=REMAINDER, help="The command. Omit it to list all commands."
        )

    def handle(self, *args: str, **options: Any) -> None:
        """Run the command. Django's options may also follow it."""
        late = ArgumentParser("manage.py awa", add_help=False, allow_abbrev=False)
        add_database_option(late)
        late.add_argument("--settings")
        late.add_argument("--pythonpath")
        late.add_argument("-v", "--verbosity", type=int, default=options["verbosity"])
        end = args.index("--") if "--" in args else len(args)
        parsed, command = late.parse_known_args(args[:end])
        for name in ("database", "settings", "pythonpath"):
            options[name] = getattr(parsed, name) or options.get(name)
        options["verbosity"] = parsed.verbosity
        run_awa([*command, *args[end:]] or ["--help"], options)


def add_database_option(parser: ArgumentParser) -> None:
    """Add `--database`."""
    parser.add_argument(
        "--database",
        choices=tuple(connections),
        help="The alias in DATABASES of the database with the jobs.",
    )


def run_awa(command: list[str], options: dict[str, Any]) -> None:
    """Run a command line with Django's options, and exit if it fails."""
    try:
        alias = options["database"] or main_database()
        url = connection_string(alias)
    except ImproperlyConfigured as problem:
        raise CommandError(problem) from problem
    if may_be_test_run():
        _check_in_test(command, alias)
    # After `call_command`, worker processes don't run manage.py, but must find the same modules.
    os.environ["PYTHONPATH"] = os.pathsep.join(sys.path)
    is_debug = options["traceback"] or options["verbosity"] >= DEBUG_VERBOSITY
    global_options, _ = take_options(command)
    if global_options.database_url is None:  # otherwise it isn't the project's database
        repeated = [] if alias == main_database() else ["--database", alias]
        prefix = "manage.py"
        if (script := Script.current) and not global_options.as_json:
            prefix = script_prefix(script.argv[0], script.module)
            names = filter(options.get, ("settings", "pythonpath"))
            repeated += [f"--{name}={options[name]}" for name in names]
        respellers.append(_spelling(prefix, repeated).apply)
    url_variable = URL_VARIABLES[0]
    own_url = os.environ.get(url_variable)
    debug_flags = ["--debug"] if is_debug else []
    try:
        status = main(["--database-url", url, *debug_flags, *command])
    finally:
        respellers.clear()
        # Some commands export their URL, which would redirect the caller's other clients.
        os.environ.pop(url_variable, None)
        if own_url is not None:
            os.environ[url_variable] = own_url
    if status:
        sys.exit(status)


def _check_in_test(command: list[str], alias: str) -> None:
    """Raise an error if a test's command could reach a real database."""
    global_options, words = take_options(command)
    words = [word for word in words if word != "--"]
    if words[:1] in (["celery"], ["help"]) or {"--help", "-h", "--version"}.intersection(
        words[-1:]
    ):
        return  # these use no database
    if words[:2] == ["worker", "run"]:
        refuse_other_databases()
    if global_options.database_url is None:
        # An alias that the test doesn't declare may have no test database. Both Django and
        # pytest-django then raise an error here, which says how to declare it.
        connections[alias].cursor().close()


def _spelling(script: str, options: list[str]) -> Spelling:
    """Return the spelling that runs suggested commands through manage.py."""
    return Spelling(
        f"{script} {shlex.join(['awa', *options])}",
        run_worker=f"{script} {shlex.join(['awa_worker', *options])}",
    )
