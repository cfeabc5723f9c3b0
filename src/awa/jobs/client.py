"""The client's methods for jobs, and transactions that combine jobs with a program's own rows."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from datetime import datetime
from os import PathLike
from typing import IO, TYPE_CHECKING, Any, TypeVar, Unpack

from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.errors import Conflict, NoDatabase
from awa.core.job import Job, id_of
from awa.core.options import JobOptions, UniqueOpts, check_options
from awa.core.states import JobState
from awa.core.tasks.draft_connections import (
    FOR_CANCELLATIONS,
    using_draft_connection,
    warn_of_unused,
)
from awa.core.tasks.task import Tasks
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import in_job_database

if TYPE_CHECKING:
    import psycopg

    from awa.core.db import reading
    from awa.core.db.errors import mapped_errors
    from awa.core.engine import change as engine
    from awa.core.engine.inserting.insert import insert_job, insert_jobs
    from awa.core.engine.inserting.task_keys import publish_keys
    from awa.core.query.filter import JobFilter
    from awa.jobs import change, listing, placeholders
    from awa.jobs.edit import edit_job_args
    from awa.jobs.export import export_to
else:
    publish_keys = lazy.name("awa.core.engine.inserting.task_keys", "publish_keys")
    edit_job_args = lazy.name("awa.jobs.edit", "edit_job_args")
    export_to = lazy.name("awa.jobs.export", "export_to")
    psycopg = lazy.module("psycopg")
    mapped_errors = lazy.name("awa.core.db.errors", "mapped_errors")
    reading = lazy.module("awa.core.db.reading")
    engine = lazy.module("awa.core.engine.change")
    insert_job = lazy.name("awa.core.engine.inserting.insert", "insert_job")
    insert_jobs = lazy.name("awa.core.engine.inserting.insert", "insert_jobs")
    JobFilter = lazy.name("awa.core.query.filter", "JobFilter")
    change = lazy.module("awa.jobs.change")
    listing = lazy.module("awa.jobs.listing")
    placeholders = lazy.module("awa.jobs.placeholders")

A = TypeVar("A")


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

    async def insert(self, args: A, **options: Unpack[JobOptions]) -> Job[A]:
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


class JobMethods(ClientBase):
    """The client's methods for jobs."""

    @using_draft_connection
    async def insert(self, args: A, **options: Unpack[JobOptions]) -> Job[A]:
        """Enqueue a job.

        To commit the job together with your own rows, use `transaction`.

        Args:
            args: The job's arguments: a dataclass, a pydantic model, or a dict together with
                `kind`.
            **options: The job's options. An option that is omitted or None comes from the job's
                task if the task sets it, and otherwise has the default below.

                - `kind`: The name that selects the handler. By default, it is derived from the
                  class of `args`.
                - `queue`: The queue name. The default is "default".
                - `priority`: From 1 (first) to 4 (last). The default is 2.
                - `run_at`: The earliest time to run, with a time zone. The default is now.
                - `max_attempts`: The number of attempts after which the job fails permanently. The
                  default is the client's `max_attempts`, or 25.
                - `tags`: Labels to find the job by.
                - `metadata`: A JSON object that is stored with the job.
                - `expires`: Cancel the job instead of starting it after this time. Seconds or a
                  timedelta count from the enqueue. By default, jobs don't expire.
                - `timeout`: How long each attempt may run, in seconds or as a timedelta. The
                  default is the task's `timeout`, or the client's `task_timeout`.
                - `unique_opts`: Which jobs count as duplicates, and what happens to them. See
                  `awa.UniqueOpts`.
                - `ordering_key`: Jobs with the same key, queue and priority are claimed in order.
                - `concurrency_key`: Limits how many jobs with this key run at the same time.
                - `concurrency_limit`: The limit for `concurrency_key`. The default is 1.
                - `sequential`: Run the jobs of the concurrency key one at a time, in order. With
                  True, a failed job halts the key. With "continue", the next job starts.

        Returns:
            The job with its `id`. Its `insertion` is "inserted", or "ignored" or "replaced" if
            `unique_opts` resolved a duplicate that way.

        Raises:
            ValidationError: If the arguments or options are invalid. Its `fields` lists the
                problems.
            UniqueConflict: If another job holds the unique key. Its `job_id` identifies that job.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> job.queue, job.priority, job.state.value
            ('mail', 2, 'available')
        """
        job_options = check_options(options)
        async with self.connection() as conn:
            return await insert_job(conn, args, job_options, self.tasks, alone=conn.autocommit)

    @using_draft_connection
    async def insert_many(
        self, jobs: Sequence[Any], **options: Unpack[JobOptions]
    ) -> list[Job[Any]]:
        """Enqueue several jobs atomically: either all of them are stored, or none.

        This saves the round trips of calling `insert` in a loop. Above 10,000 jobs or 16 MiB, it
        sends several statements in one transaction.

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

        Example:
            >>> jobs = await client.insert_many(
            ...     [{"to": "ada"}, awa.Draft({"to": "grace"}, priority=1)], kind="send_mail"
            ... )
            >>> [job.priority for job in jobs]
            [2, 1]
        """
        job_options = check_options(options)
        async with self.connection() as conn:
            return await insert_jobs(conn, jobs, job_options, self.tasks, alone=conn.autocommit)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Transaction]:
        """Open a transaction in which your own statements and new jobs commit together.

        It commits when the `with` block ends, and rolls back if the block raises an exception. To
        enqueue in a transaction that another library has opened, use `awa.bridge`.

        Yields:
            An `awa.Transaction`. Use its methods inside the block, because `client.insert` doesn't
            take part in the transaction. To enqueue a task in it, call
            `task.options(connection=transaction).enqueue(…)`.

        Example:
            >>> async with client.transaction() as transaction:
            ...     order = await transaction.fetch_one("SELECT %s::int AS id", 42)
            ...     job = await transaction.insert({"order": order["id"]}, kind="ship_order")
            >>> (await client.get_job(job.id)).args
            {'order': 42}
        """
        async with self._in_transaction() as conn:
            transaction = Transaction(conn, self.tasks)
            try:
                yield transaction
            finally:
                transaction._connection = None

    @in_job_database()
    async def get_job(self, job_id: Job[Any] | int, *, large_args: bool = False) -> Job[Any]:
        """Return a job in its current state.

        Args:
            job_id: The job, or its ID.
            large_args: Also load arguments above 16 MiB. By default, they are replaced by
                `{"_awa_omitted": …}`.

        Returns:
            The job, with its `args` as JSON values. It is a snapshot, so call again to see changes.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist, or was deleted after its retention period.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> (await client.get_job(job.id)).args
            {'to': 'ada'}
        """
        size_factor = None if large_args else reading.PYTHON_FACTOR
        async with self.connection() as conn, reading.omitting_large(conn, size_factor):
            return await engine.get_job(conn, id_of(job_id))

    async def list_jobs(
        self,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        state: JobState | str | None = None,
        kind: str | None = None,
        queue: str | None = None,
        tag: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
        before_id: int | None = None,
    ) -> list[Job[Any]]:
        """List the jobs that match all given conditions, newest first.

        Args:
            filter: An `awa.JobFilter`, a mapping of its fields, or a search such as
                `"kind:send_invoice release:1.5.0"`. None selects all jobs.
            state: Return only jobs in this `awa.JobState`, such as "failed".
            kind: Return only jobs of this kind.
            queue: Return only jobs in this queue.
            tag: Return only jobs with this tag.
            limit: The maximum number of results, from 1 to 1,000.
            before_id: Return only jobs with a lower ID. For the next page, pass the ID of the last
                job that you received.

        Returns:
            The jobs. Large arguments are replaced by `{"_awa_omitted": …}`, and `get_job` can load
            them.

        Raises:
            ValidationError: If an argument is invalid.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> [job.kind for job in await client.list_jobs("queue:mail state:available")]
            ['send_mail']
        """
        conditions = {"state": state, "kind": kind, "queue": queue, "tag": tag}
        fields = {name: value for name, value in conditions.items() if value is not None}
        JobFilter.parse(fields)  # invalid fields are reported without connecting
        return await listing.jobs_for_program(
            self._databases, filter, fields, limit=limit, before_id=before_id
        )

    async def export_jobs(
        self,
        file: str | PathLike[str] | IO[bytes],
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        format: str = "ndjson",
    ) -> int:
        """Write the matching jobs to a file, oldest first.

        The export is unmasked, so it includes values that the console hides, such as passwords.

        Args:
            file: A path, or a file that is open in binary mode. With a path, the file appears only
                when the export is complete.
            filter: An `awa.JobFilter`, a mapping of its fields, or a search such as
                `"kind:send_invoice release:1.5.0"`. None selects all jobs.
            format: "ndjson", which `awa enqueue --file` can load, or "csv".

        Returns:
            The number of exported jobs.

        Raises:
            ValidationError: If the filter or the format is invalid, or the path isn't writable.
        """
        return await export_to(self._databases, file, filter, format)

    @in_job_database()
    async def cancel(
        self, job_id: Job[Any] | int, *, reason: str | None = None, connection: object = None
    ) -> Job[Any]:
        """Cancel a waiting or running job.

        A running job is marked as cancelled immediately. Its handler can detect that with
        `job.is_cancelled()`, and its result is ignored. You can also cancel a failed job that halts
        its sequential key, which lets the next job start.

        If the job is cancelled already, the call raises `Conflict`. Once its transaction commits,
        it still keeps the undo of a bulk cancellation from restarting the job.

        Args:
            job_id: The job, or its ID.
            reason: Why you make this change. The timeline shows this text.
            connection: Cancel the job in this transaction: an `awa.Transaction`, or a connection
                or session that an enqueue accepts. Use `awa.Client` with a synchronous one.

        Returns:
            The cancelled job. `retry` can run it again.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job has already ended, or another transaction keeps it locked for five
                seconds.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> job = await client.cancel(job.id, reason="the customer unsubscribed")
            >>> job.state.value
            'cancelled'
        """
        chosen = self.connection() if connection is None else self._joining(connection, job_id)
        async with chosen as conn:
            return await change.cancel_job(conn, id_of(job_id), reason=reason)

    @asynccontextmanager
    async def _joining(
        self, connection: object, job: Job[Any] | int | None = None
    ) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        """Use the argument `connection`. A fleet checks that it leads to the job's database."""
        try:
            members = self._members
        except NoDatabase:  # a fleet whose program only uses its own connections
            members = None
        async with (
            self._callers_connection(connection) as conn,
            nullcontext() if members is None else members.expecting_job(conn, job),
        ):
            yield conn

    def _callers_connection(
        self, connection: object
    ) -> AbstractAsyncContextManager[psycopg.AsyncConnection[Any]]:
        """Use the argument `connection`. `AsyncClient` knows the libraries that it may be from."""
        raise NotImplementedError

    async def cancel_by_unique_key(
        self,
        args: object = None,
        *,
        key: str | None = None,
        kind: str | None = None,
        queue: str | None = None,
        unique_opts: UniqueOpts | None = None,
        run_at: datetime | None = None,
        reason: str | None = None,
        connection: object = None,
    ) -> Job[Any]:
        """Cancel the job that holds a unique key, without knowing its ID.

        Pass either the explicit `key`, or the arguments and options with which the job was
        enqueued. A fleet finds only jobs that were enqueued without a placement `key` or
        `database`, or else those in the database of `connection`.

        As with `cancel`, no undo restarts a job with this key that is cancelled already.

        Args:
            args: The job's arguments.
            key: The text that was given as `unique_opts={"key": …}`.
            kind: The job's kind, unless it follows from the class of `args`.
            queue: The job's queue, if it is unique `by_queue`.
            unique_opts: The job's uniqueness options. The default is the task's options, or else
                uniqueness by kind and arguments.
            run_at: The job's due time, if it is unique `by_period`.
            reason: Why you make this change. The timeline shows this text.
            connection: Cancel the job in this transaction, as with `cancel`. The connection of a
                draft isn't used, because its role may not be allowed to cancel jobs.

        Returns:
            The cancelled job.

        Raises:
            ValidationError: If nothing identifies the job, or both `key` and `unique_opts` are
                given.
            NotFound: If no job holds the key.
            Conflict: If the job that holds the key has already ended.
        """
        options: JobOptions = {
            "kind": kind,
            "queue": queue,
            "unique_opts": unique_opts,
            "run_at": run_at,
        }
        unique_key = change.key_of(args, options, self.tasks, key=key)
        chosen = (
            (await self._home()).connection() if connection is None else self._joining(connection)
        )
        async with chosen as conn:
            warn_of_unused([args], FOR_CANCELLATIONS, used=conn, outlives="the cancellation")
            return await change.cancel_by_unique_key(conn, unique_key, reason=reason)

    @in_job_database()
    async def retry(self, job_id: Job[Any] | int) -> Job[Any]:
        """Make a failed, cancelled, retryable or scheduled job available to run now.

        The job keeps its ID and its errors. If it has no attempts left, it gets one more.

        Args:
            job_id: The job, or its ID.

        Returns:
            The updated job.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job is in another state.
            UniqueConflict: If another job holds the unique key that this job would need.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> job = await client.cancel(job.id)
            >>> (await client.retry(job.id)).state.value
            'available'
        """
        async with self.connection() as conn:
            return await change.retry_job(conn, id_of(job_id))

    @in_job_database()
    async def set_job_priority(self, job_id: Job[Any] | int, priority: int) -> Job[Any]:
        """Change the priority of an available, scheduled or retryable job.

        To change many jobs, use `set_priority`.

        Args:
            job_id: The job, or its ID.
            priority: The new priority, from 1 (first) to 4 (last).

        Returns:
            The updated job.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job is in another state, or another transaction keeps it locked for
                five seconds.
        """
        async with self.connection() as conn:
            return await change.set_job_priority(conn, id_of(job_id), priority)

    @in_job_database()
    async def reschedule_job(self, job_id: Job[Any] | int, run_at: datetime | str) -> Job[Any]:
        """Change when an available, scheduled or retryable job is due.

        Args:
            job_id: The job, or its ID.
            run_at: The new due time with a time zone, as a datetime or in ISO 8601 format.

        Returns:
            The updated job.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job is in another state, is a workflow that is waiting for a step, or
                stays locked by another transaction for five seconds.
            UniqueConflict: If another job holds the unique key that this job would need.
        """
        async with self.connection() as conn:
            return await change.reschedule_job(conn, id_of(job_id), run_at)

    @in_job_database()
    async def edit_job_args(
        self,
        job_id: Job[Any] | int,
        *,
        set: Mapping[str, Any] | None = None,
        remove: Sequence[str] | None = None,
        rename: Mapping[str, str] | None = None,
    ) -> Job[Any]:
        """Edit the arguments of a waiting, failed or cancelled job.

        Awa applies `rename` first, then `remove`, and then `set`. A dotted name such as
        "customer.id" refers to a nested argument. The job keeps its state, so call `retry`
        afterwards to run a failed job again.

        Args:
            job_id: The job, or its ID.
            set: The values to add or replace, by argument name.
            remove: The names of the arguments to remove.
            rename: The new name for each old name.

        Returns:
            The updated job.

        Raises:
            ValidationError: If no edit is given, or an edit is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job is in another state, is a workflow that has started, or has
                arguments that can't be edited this way.
            UniqueConflict: If another job holds the unique key that this job would need.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> job = await client.edit_job_args(job.id, rename={"to": "recipient"})
            >>> job.args
            {'recipient': 'ada'}
        """
        edits = {"set": set, "remove": remove, "rename": rename}
        async with self.connection() as conn:
            await publish_keys(conn, self.tasks)
            return await edit_job_args(conn, id_of(job_id), edits)

    @in_job_database()
    async def move_job(
        self, job_id: Job[Any] | int, queue: str, priority: int | None = None
    ) -> Job[Any]:
        """Move an available, scheduled or retryable job to another queue.

        The move takes effect immediately. To move many jobs, use `move_queue`.

        Args:
            job_id: The job, or its ID.
            queue: The queue to move the job to. It may be new or paused.
            priority: The new priority, from 1 (first) to 4 (last). None keeps the job's priority.

        Returns:
            The updated job.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job is in another state, or another transaction keeps it locked for
                five seconds.
            UniqueConflict: If another job holds the unique key that this job would need.
        """
        async with self.connection() as conn:
            return await change.move_job(conn, id_of(job_id), queue, priority)
