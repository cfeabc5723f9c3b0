"""The client's methods that change a single job."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from datetime import datetime
from typing import TYPE_CHECKING, Any

from awa.core import lazy
from awa.core.errors import NoDatabase
from awa.core.job import Job, id_of
from awa.core.options import JobOptions, UniqueOpts, check_options
from awa.core.tasks.draft_connections import FOR_CANCELLATIONS, refuse_unused
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import in_job_database

if TYPE_CHECKING:
    import psycopg

    from awa.core.engine.inserting import unique
    from awa.core.engine.inserting.published_cache import published_for
    from awa.core.engine.inserting.task_keys import publish_keys
    from awa.jobs import change
    from awa.jobs.edit import edit_job_args
else:
    unique = lazy.module("awa.core.engine.inserting.unique")
    published_for = lazy.name("awa.core.engine.inserting.published_cache", "published_for")
    publish_keys = lazy.name("awa.core.engine.inserting.task_keys", "publish_keys")
    edit_job_args = lazy.name("awa.jobs.edit", "edit_job_args")
    psycopg = lazy.module("psycopg")
    change = lazy.module("awa.jobs.change")


class ChangingMethods(ClientBase):
    """Cancel, retry, move and edit jobs."""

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

        It looks only in the caller's scope, unless the task has `scope=[]`: see
        `awa.before_enqueue`. As with `cancel`, no undo restarts a job with this key that is
        cancelled already.

        Args:
            args: The job's arguments.
            key: The text that was given as `unique_opts={"key": …}`.
            kind: The job's kind, unless it follows from the class of `args`.
            queue: The job's queue, if it is unique `by_queue`.
            unique_opts: The job's uniqueness options. The default is the task's options, or else
                uniqueness by kind and arguments.
            run_at: The job's due time, if it is unique `by_period`.
            reason: Why you make this change. The timeline shows this text.
            connection: Cancel the job in this transaction, as with `cancel`. If `args` is a
                draft that names a connection, pass the same one here.

        Returns:
            The cancelled job.

        Raises:
            ValidationError: If nothing identifies the job, both `key` and `unique_opts` are given,
                or the scope has no value. An explicit `key` of a task with `scope=[]` needs no
                value if you pass `kind`, or if a job holds the key.
            NotFound: If no job holds the key.
            Conflict: If the job that holds the key has already ended, or if no job holds it and
                another transaction keeps changing a cancelled job with this key.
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
            refuse_unused([args], FOR_CANCELLATIONS, used=conn)
            if key is None and "key" not in (unique_opts or {}):
                given = check_options(options)
                published = await published_for(conn, [args], given, self.tasks)
                unique_key = published.for_unique_keys().complete(
                    unique_key, args, given, self.tasks
                )
            unique_key = await unique.in_scope(conn, unique_key, self.tasks)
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
