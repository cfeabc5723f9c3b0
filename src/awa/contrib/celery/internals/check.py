"""Examine an application that may still use another broker."""

import os
import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from importlib.util import find_spec
from typing import Any, TypedDict

from celery import __version__
from celery.app.utils import find_app

from awa.contrib.celery.database import is_ours, uses_django
from awa.contrib.celery.internals.application import checked_application
from awa.contrib.celery.internals.beat import Beat
from awa.contrib.celery.internals.differences import differences, obstacles
from awa.contrib.celery.internals.steps import GREEN_POOLS
from awa.contrib.celery.internals.transport import joins_transactions
from awa.core.errors import AwaError, ValidationError
from awa.monitoring.diagnosing.celery_findings import DIFFERENCES, SMALL_DIFFERENCES


class CheckReport(TypedDict):
    """The result of `awa celery check`. The lists contain sentences."""

    app: str
    celery: str  # the installed version
    tasks: int
    obstacles: list[str]  # what would fail
    differences: list[str]  # what would differ for this application
    general: list[str]  # what differs for every application


def examine(name: str) -> CheckReport:
    """Return the report about the application that `celery -A` finds under this name."""
    app = _load(name)
    everywhere = list(differences(app, is_hosted=False))
    hosted = [note for note in differences(app, is_hosted=True) if note not in everywhere]
    hosted += _of_schedules(app)
    return {
        "app": str(app.main),
        "celery": __version__,
        "tasks": sum(not task.startswith("celery.") for task in app.tasks),
        "obstacles": list(obstacles(app)),
        "differences": [
            *everywhere,
            *_of_the_switch(app),
            *(f"with `awa worker run`, {sentence}" for sentence in hosted),
        ],
        # The pool is usually a flag of the command, so the settings don't show it.
        "general": [GREEN_POOLS, DIFFERENCES, SMALL_DIFFERENCES],
    }


def _load(name: str) -> Any:
    os.environ["CELERY_SKIP_CHECKS"] = "1"  # Django's checks may connect to the broker
    try:
        with redirect_stdout(sys.stderr):
            app = checked_application(find_app(name))
            app.loader.import_default_modules()
            app.finalize(auto=True)
    except AwaError:
        raise
    except Exception as problem:
        raise ValidationError(
            f"loading the Celery application {name!r} failed: {type(problem).__name__}: {problem}",
            hint="use the name that you pass to `celery -A`; --debug shows the traceback",
        ) from problem
    return app


def _of_schedules(app: Any) -> Iterator[str]:
    beat = Beat(app, with_cleanup=False)  # that entry depends on the backend, which may connect
    try:
        list(beat.schedules("check"))
    except ValidationError as problem:
        yield f"the worker doesn't start: {problem.message}"
    yield from beat.notes


def _of_the_switch(app: Any) -> Iterator[str]:
    """Yield a note for each intended change in behaviour that the switch to Awa brings."""
    conf = app.conf
    if not is_ours(conf.broker_read_url):
        yield "messages that wait in the present broker stay there, until an old worker runs them"
    if conf.result_backend and not is_ours(conf.result_backend):
        yield "keep result_backend until no chord is open, and until nobody needs its results"
    serializers = {task.serializer for task in app.tasks.values()} - {"json"}
    for serializer in sorted(map(str, serializers)):
        yield f"the console can't search or edit the arguments of the serializer {serializer!r}"
    if uses_django():
        if joins_transactions(conf.broker_transport_options):
            yield (
                "a task that is published inside Django's `atomic` or with ATOMIC_REQUESTS waits "
                "for the commit, so get() can't succeed there, and a rollback drops the task"
            )
        if find_spec("psycopg2"):
            yield "Django prefers psycopg 3, which Awa installs, to psycopg2; check raw SQL"
