"""The client's methods that enqueue jobs, alone or in a transaction."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Unpack

from awa.core import lazy
from awa.core.job import Job
from awa.core.options import JobOptions, check_options
from awa.core.tasks.draft_connections import using_draft_connection
from awa.jobs.client.transaction import Transaction
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.engine.inserting.insert import insert_job, insert_jobs
else:
    insert_job = lazy.name("awa.core.engine.inserting.insert", "insert_job")
    insert_jobs = lazy.name("awa.core.engine.inserting.insert", "insert_jobs")


class EnqueueingMethods(ClientBase):
    """Enqueue jobs."""

    @using_draft_connection
    async def insert[A](self, args: A, **options: Unpack[JobOptions]) -> Job[A]:
        """Enqueue a job.

        To commit the job together with your own rows, use `transaction`. If this client doesn't
        have the job's task, the job gets the options that workers have published for it.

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
                problems. Also if the task's key is a function, and this client lacks the task.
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
