"""Insert jobs through a program's own database connection, in its transaction.

    async with conn.transaction():
        await conn.execute("INSERT INTO orders …")
        await awa.bridge.insert_job(conn, SendEmail(…), queue="email")

The job is committed or rolled back together with the program's rows. Without an open transaction
(asyncpg, Django, AUTOCOMMIT), it is committed at once. Supports psycopg, asyncpg, psycopg2,
SQLAlchemy and Django.
"""

from collections.abc import Coroutine, Sequence
from typing import Any, Unpack, cast

from awa.bridge.facade import Facade
from awa.bridge.recognise import bridged
from awa.core.db.run import Connection
from awa.core.engine.inserting.insert import insert_job as _insert
from awa.core.engine.inserting.insert import insert_jobs as _insert_many
from awa.core.engine.inserting.route import Route
from awa.core.errors import invalid_field
from awa.core.job import Job
from awa.core.options import JobOptions, check_options
from awa.core.tasks.task import Tasks

__all__ = ["insert_job", "insert_job_sync", "insert_many_jobs", "insert_many_jobs_sync"]


async def insert_job[A](
    connection: Any, args: A, *, tasks: Tasks | None = None, **options: Unpack[JobOptions]
) -> Job[A]:
    """Insert a job in the transaction of your own async connection.

    Args:
        connection: A psycopg `AsyncConnection` or its cursor, an asyncpg `Connection`, or a
            SQLAlchemy `AsyncSession` or `AsyncConnection`.
        args: The job's arguments: an instance of an argument class, a dict (which requires `kind`),
            or a draft such as `send_email.draft(…)`.
        tasks: Pass `client.tasks` to take the task's options, such as its queue, from there.
            Otherwise they are the options that workers have published. A draft from `task.draft`
            brings its own.
        **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
            `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
            `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

    Returns:
        The new job. Workers see it once the transaction commits.

    Raises:
        ValidationError: If the arguments or options are invalid.
        UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".

    Example:
        >>> import os, psycopg
        >>> url = os.environ["AWA_DATABASE_URL"]
        >>> async with await psycopg.AsyncConnection.connect(url) as conn, conn.transaction():
        ...     job = await awa.bridge.insert_job(conn, {"order": 7}, kind="ship_order")
        >>> (await client.get_job(job.id)).args
        {'order': 7}
    """
    return await _insert(_target(connection, blocking=False), args, check_options(options), tasks)


def insert_job_sync[A](
    connection: Any, args: A, *, tasks: Tasks | None = None, **options: Unpack[JobOptions]
) -> Job[A]:
    """Insert a job in the transaction of your own synchronous connection.

    Args:
        connection: A psycopg or psycopg2 connection or its cursor, a SQLAlchemy `Session` or
            `Connection`, or a Django connection such as `django.db.connection`.
        args: The job's arguments: an instance of an argument class, a dict (which requires `kind`),
            or a draft such as `send_email.draft(…)`.
        tasks: Pass `client.tasks` to take the task's options, such as its queue, from there.
            Otherwise they are the options that workers have published. A draft from `task.draft`
            brings its own.
        **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
            `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
            `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

    Returns:
        The new job. Workers see it once the transaction commits.

    Raises:
        ValidationError: If the arguments or options are invalid.
        UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".
    """
    return at_once(_insert(_target(connection, blocking=True), args, check_options(options), tasks))


async def insert_many_jobs(
    connection: Any,
    jobs: Sequence[Any],
    *,
    tasks: Tasks | None = None,
    **options: Unpack[JobOptions],
) -> list[Job[Any]]:
    """Insert several jobs in the open transaction of your own async connection.

    Args:
        connection: A psycopg `AsyncConnection` or its cursor, an asyncpg `Connection`, or a
            SQLAlchemy `AsyncSession` or `AsyncConnection`.
        jobs: The arguments of each job, or drafts for jobs that have their own options.
        tasks: Pass `client.tasks` to take the task's options, such as its queue, from there.
            Otherwise they are the options that workers have published. A draft from `task.draft`
            brings its own.
        **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
            `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
            `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

    Returns:
        The jobs, in the order given.

    Raises:
        ValidationError: If a job is invalid, or the connection has no open transaction. The insert
            can take several statements, so it needs a transaction to be atomic.
        UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".
    """
    return await _insert_set(_target(connection, blocking=False), jobs, options, tasks)


def insert_many_jobs_sync(
    connection: Any,
    jobs: Sequence[Any],
    *,
    tasks: Tasks | None = None,
    **options: Unpack[JobOptions],
) -> list[Job[Any]]:
    """Insert several jobs in the open transaction of your own synchronous connection.

    Args:
        connection: A psycopg or psycopg2 connection or its cursor, a SQLAlchemy `Session` or
            `Connection`, or a Django connection such as `django.db.connection`.
        jobs: The arguments of each job, or drafts for jobs that have their own options.
        tasks: Pass `client.tasks` to take the task's options, such as its queue, from there.
            Otherwise they are the options that workers have published. A draft from `task.draft`
            brings its own.
        **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
            `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
            `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

    Returns:
        The jobs, in the order given.

    Raises:
        ValidationError: If a job is invalid, or the connection has no open transaction. The insert
            can take several statements, so it needs a transaction to be atomic.
        UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".
    """
    return at_once(_insert_set(_target(connection, blocking=True), jobs, options, tasks))


def at_once[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never waits, and return its result."""
    try:
        work.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    work.close()
    raise RuntimeError("a blocking insert tried to wait; this is a bug in Awa")


def _target(connection: Any, *, blocking: bool) -> Connection | Route:
    return connection if isinstance(connection, Route) else bridged(connection, blocking=blocking)


async def _insert_set(
    target: Connection | Route, jobs: Sequence[Any], options: JobOptions, tasks: Tasks | None
) -> list[Job[Any]]:
    checked = check_options(options)
    facade = cast("Facade", target.conn if isinstance(target, Route) else target)
    if not await facade.adapter.in_transaction():
        raise invalid_field(
            "connection",
            "has no open transaction, so a failure could leave only some of the jobs inserted",
            hint="open a transaction around the call",
        )
    return await _insert_many(target, jobs, checked, tasks)
