"""Transactions that combine new jobs with a program's own rows."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Unpack

from awa.core import lazy
from awa.core.errors import Conflict
from awa.core.job import Job
from awa.core.options import JobOptions, check_options
from awa.core.tasks.task import Tasks

if TYPE_CHECKING:
    import psycopg

    from awa.core.db.errors import mapped_errors
    from awa.core.engine.inserting.insert import insert_job, insert_jobs
    from awa.jobs import placeholders
else:
    psycopg = lazy.module("psycopg")
    mapped_errors = lazy.name("awa.core.db.errors", "mapped_errors")
    insert_job = lazy.name("awa.core.engine.inserting.insert", "insert_job")
    insert_jobs = lazy.name("awa.core.engine.inserting.insert", "insert_jobs")
    placeholders = lazy.module("awa.jobs.placeholders")


class Transaction:
    """A database transaction in which your own statements and new jobs commit together.

    `client.transaction()` creates it, and it is valid only inside that `with` block.
    """

    def __init__(self, connection: psycopg.AsyncConnection[Any], tasks: Tasks) -> None:
        self._connection: psycopg.AsyncConnection[Any] | None = connection
        self._tasks = tasks
        self._turn = asyncio.Lock()  # keeps other calls out of the savepoint of a statement

    @property
    def connection(self) -> psycopg.AsyncConnection[Any]:
        """The underlying psycopg connection.

        Raises:
            Conflict: If the transaction has ended, because the connection is back in the pool.
        """
        if self._connection is None:
            raise Conflict("this transaction has ended", hint="use it inside its `with` block")
        return self._connection

    async def execute(self, query: str, *params: Any) -> int:
        """Run an SQL statement in this transaction.

        With numbered placeholders, a single list is passed as an array for `$1`, unless the
        statement needs its items as separate values.

        Args:
            query: The SQL statement. Its placeholders can be `%s`, `%(name)s`, or `$1`, `$2` and so
                on.
            *params: One value per placeholder, or a single mapping for named placeholders.

        Returns:
            The number of affected rows, or 0 for a statement that reports none.

        Raises:
            DatabaseError: If PostgreSQL rejects the statement.
            Conflict: If the transaction has ended.
        """
        async with await self._run(query, params) as cursor:
            return max(cursor.rowcount, 0)

    async def fetch_one(self, query: str, *params: Any) -> dict[str, Any] | None:
        """Run a query in this transaction, and return its first row.

        Args:
            query: The SQL statement. Its placeholders can be `%s`, `%(name)s`, or `$1`, `$2` and so
                on.
            *params: One value per placeholder, or a single mapping for named placeholders.

        Returns:
            The row as a dict keyed by column name, or None if there are no rows.

        Raises:
            DatabaseError: If PostgreSQL rejects the statement.
            Conflict: If the transaction has ended.
        """
        async with await self._run(query, params) as cursor:
            return await cursor.fetchone()

    async def fetch_all(self, query: str, *params: Any) -> list[dict[str, Any]]:
        """Run a query in this transaction, and return all its rows.

        Args:
            query: The SQL statement. Its placeholders can be `%s`, `%(name)s`, or `$1`, `$2` and so
                on.
            *params: One value per placeholder, or a single mapping for named placeholders.

        Returns:
            The rows as dicts keyed by column name.

        Raises:
            DatabaseError: If PostgreSQL rejects the statement.
            Conflict: If the transaction has ended.
        """
        async with await self._run(query, params) as cursor:
            return await cursor.fetchall()

    async def insert[A](self, args: A, **options: Unpack[JobOptions]) -> Job[A]:
        """Enqueue a job in this transaction. Workers see it only after the commit.

        Args:
            args: The job's arguments: a dataclass, a pydantic model, or a dict together with
                `kind`.
            **options: The same options as in `AsyncClient.insert`: `kind`, `queue`, `priority`,
                `run_at`, `max_attempts`, `tags`, `metadata`, `expires`, `timeout`, `unique_opts`,
                `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

        Returns:
            The job with its `id`. Its `insertion` is "inserted", or "ignored" or "replaced" if
            `unique_opts` resolved a duplicate that way.

        Raises:
            ValidationError: If the arguments or options are invalid. Its `fields` lists the
                problems.
            UniqueConflict: If another job holds the unique key. Its `job_id` identifies that job.
            Conflict: If the transaction has ended.
        """
        async with self._turn:
            return await insert_job(self.connection, args, check_options(options), self._tasks)

    async def insert_many(
        self, jobs: Sequence[Any], **options: Unpack[JobOptions]
    ) -> list[Job[Any]]:
        """Enqueue several jobs in this transaction. Workers see them only after the commit.

        Args:
            jobs: The arguments of each job. Wrap an entry in `awa.Draft` to give it options of its
                own.
            **options: Options for all of the jobs, as in `AsyncClient.insert`: `kind`, `queue`,
                `priority`, `run_at`, `max_attempts`, `tags`, `metadata`, `expires`, `timeout`,
                `unique_opts`, `ordering_key`, `concurrency_key`, `concurrency_limit` and
                `sequential`.

        Returns:
            The jobs with their IDs, in the order given.

        Raises:
            ValidationError: If a job or an option is invalid. The error names the job's position.
            UniqueConflict: If a unique job duplicates an existing job or another job in the list.
            Conflict: If the transaction has ended.
        """
        async with self._turn:
            return await insert_jobs(self.connection, jobs, check_options(options), self._tasks)

    async def _run(self, query: str, params: tuple[Any, ...]) -> placeholders.Cursor:
        async with self._turn:
            with mapped_errors():
                return await placeholders.execute(self.connection, query, params)
