"""The tasks of a Django project. Import this module after Django is set up."""

from typing import Any

from asgiref.sync import sync_to_async
from django.db import connection

import awa
from awa.contrib.django.backend import retries
from awa.contrib.django.library import NAME
from awa.core.checks import METADATA_MAX_BYTES
from tests.contrib import django_leftovers

if NAME == "django.tasks":
    from django.tasks import task
else:
    from django_tasks import task

NOT_A_TASK = print


class Trouble(Exception):
    """The error that these tasks raise."""


@task
def add(a: int, b: int = 0) -> int:
    return a + b


@task(queue_name="email", priority=60)
async def send(to: str) -> dict[str, str]:
    return {"to": to, "database": await sync_to_async(database)()}


@task(takes_context=True)
def attempts(context: Any, text: str) -> list[Any]:
    seen = context.task_result
    return [context.attempt, seen.status, seen.id, text]


@task
def fail(text: str) -> None:
    raise Trouble(text)


@task
async def fail_for_good() -> None:
    raise awa.TerminalError("never")


@task
def much() -> str:
    return "x" * METADATA_MAX_BYTES


@task
def odd(number: str | None = None) -> object:
    return object() if number is None else float(number)


@task
def later() -> Any:
    return awa.Snooze(3600)


@task
def nothing() -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")


@task(takes_context=True)
def log_in(context: Any, name: str, /, password: str, *more: int, **named: int) -> list[Any]:
    return [name, password, more, named]


@retries(max_attempts=3, backoff=[10, 60])
@task
def stubborn() -> None:
    raise Trouble


@task
def in_transaction(then_async: bool = False) -> bool:
    return in_transaction_async.enqueue().return_value if then_async else connection.in_atomic_block


@task
async def in_transaction_async() -> bool:
    return await sync_to_async(in_transaction.func)()


def query(disconnect: bool) -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_terminate_backend(pg_backend_pid()) WHERE %s", [disconnect])


async def query_async(disconnect: bool) -> None:
    await sync_to_async(query)(disconnect)


def database() -> str:
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_database()")
        return str(cursor.fetchone()[0])


@task
def leftovers(function: str, args: list[str]) -> None:
    getattr(django_leftovers, function)(*args)


@task
async def async_leftovers(function: str, args: list[str]) -> None:
    await sync_to_async(getattr(django_leftovers, function))(*args)
