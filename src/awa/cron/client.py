"""The client's methods for schedules."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from datetime import datetime, timedelta, tzinfo
from functools import cached_property
from typing import TYPE_CHECKING, Any, Unpack

from awa.core import context, lazy
from awa.core.checks import APP_DEFAULT
from awa.core.errors import Conflict, invalid_field
from awa.core.fleet.gather import as_only
from awa.core.job import Job
from awa.core.options import JobOptions
from awa.core.support.caller import warn
from awa.core.tasks.draft_connections import FOR_SCHEDULES, refuse_unused
from awa.core.tasks.prepare import NewJob
from awa.cron.schedule import Missed, Schedule, make_schedule
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.db.run import Connection
    from awa.core.fleet.placement import Key
    from awa.cron import backfill, bulk_changes, dynamic, history, service, times
    from awa.cron.backfill import Backfill
    from awa.cron.bulk_changes import CronChange
    from awa.cron.history import CronHistory
    from awa.cron.service import CronJob
else:
    backfill = lazy.module("awa.cron.backfill")
    dynamic = lazy.module("awa.cron.dynamic")
    Connection = lazy.hint("awa.core.db.run", "Connection")
    Key = lazy.hint("awa.core.fleet.placement", "Key")
    history = lazy.module("awa.cron.history")
    bulk_changes = lazy.module("awa.cron.bulk_changes")
    service = lazy.module("awa.cron.service")
    times = lazy.module("awa.cron.times")
    Backfill = lazy.hint("awa.cron.backfill", "Backfill")
    CronHistory = lazy.hint("awa.cron.history", "CronHistory")
    CronChange = lazy.hint("awa.cron.bulk_changes", "CronChange")
    CronJob = lazy.hint("awa.cron.service", "CronJob")

_LEFT_OUT: Any = object()


class CronMethods(ClientBase):
    """The client's methods for schedules."""

    @cached_property
    def schedules(self) -> dict[str, Schedule]:
        """The schedules that this program declares, by name."""
        return {}

    def periodic(
        self,
        name: str,
        cron_expr: str | timedelta,
        args_type: Any,
        args: Any = _LEFT_OUT,
        *,
        timezone: str | tzinfo = "UTC",
        missed: Missed | str = Missed.COALESCE,
        start: datetime | str | None = None,
        end: datetime | str | None = None,
        **options: Unpack[JobOptions],
    ) -> None:
        """Declare a schedule in code, which enqueues a job at regular times.

        Call it before `client.start`. The schedule is stored when a worker of this client starts,
        and the maintenance leader enqueues its jobs. It is retired once the running workers of this
        `app` no longer declare it, so programs that share a database need different `app` names. To
        create schedules at run time, use `set_cron_job`.

        Args:
            name: The schedule's name.
            cron_expr: A cron expression with five fields (minute, hour, day, month, weekday), or
                six with seconds first. It can also be a shorthand such as "@daily", or a timedelta
                for a fixed interval. `client.start` refuses a new schedule with a step that doesn't
                fit twice into its field: `*/90 * * * *` wouldn't run every 90 minutes.
            args_type: The job to enqueue: a draft such as `send_report.draft(7)`, or arguments as
                in `insert`. Alternatively, pass their class here and the arguments in `args`.
            args: The job's arguments, if `args_type` is their class.
            timezone: The time zone of the expression, as a name such as "Europe/Berlin" or a
                `ZoneInfo`.
            missed: What to do about runs that were missed while no maintenance leader was running.
                "coalesce" enqueues one job for all of them, and "catch_up" enqueues one for each.
            start: The earliest time of a run, with a time zone. An interval counts from this time.
            end: The latest time of a run, with a time zone.
            **options: The options of each job, as in `insert`: `kind`, `queue`, `priority`,
                `max_attempts`, `tags`, `metadata`, `expires`, `timeout`, `unique_opts`,
                `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`. `run_at`
                isn't allowed.

        Raises:
            ValidationError: If an argument is invalid.
            Conflict: If this client has been started, or already declares a schedule with this
                name.

        Example:
            >>> client.periodic(
            ...     "daily-report", "0 9 * * 1-5", {}, kind="send_report", timezone="Europe/Berlin"
            ... )
        """
        job_args = args_type if args is _LEFT_OUT else args
        schedule = make_schedule(
            name,
            cron_expr,
            job_args,
            timezone=timezone,
            missed=missed,
            start=start,
            end=end,
            tasks=self.tasks,
            is_declared=True,
            options=options,
        )
        refuse_unused([job_args], FOR_SCHEDULES)
        if name in self.schedules:
            raise Conflict(
                f"there is a schedule {name!r} already", hint="give one of them another name"
            )
        for pitfall in schedule.pitfalls():
            warn(UserWarning(f"the schedule {name!r} ({cron_expr}): {pitfall}"))
        self._refuse_if_started(f"the schedule {name!r}")
        self.schedules[name] = self._with_published(schedule, job_args, options)

    def _with_published(self, schedule: Schedule, args: object, options: JobOptions) -> Schedule:
        """Return a schedule whose job gets the published options when it is stored."""

        async def complete_job(conn: Connection, job: NewJob) -> NewJob:
            return await dynamic.with_published_options(conn, job, args, options, self.tasks)

        return replace(schedule, complete_job=complete_job)

    async def set_cron_job(
        self,
        name: str,
        cron_expr: str | timedelta,
        args: Any,
        *,
        timezone: str | tzinfo = "UTC",
        missed: Missed | str = Missed.COALESCE,
        start: datetime | str | None = None,
        end: datetime | str | None = None,
        jitter: float | timedelta = 0,
        connection: object = None,
        key: Key | None = None,
        database: str | None = None,
        **options: Unpack[JobOptions],
    ) -> CronJob:
        """Create or replace a dynamic schedule, such as a report that a customer has configured.

        Unlike a schedule from `periodic`, it is stored immediately, and exists until
        `remove_cron_job` is called. The maintenance leader enqueues its jobs. Replacing a paused
        schedule doesn't resume it.

        Its jobs get the scope of this call, such as its tenant: see `before_enqueue`. If a call
        without a scope replaces the schedule, the stored scope stays.

        Args:
            name: The schedule's name.
            cron_expr: A cron expression with five fields (minute, hour, day, month, weekday), or
                six with seconds first. It can also be a shorthand such as "@daily", or a timedelta
                for a fixed interval. A new step that doesn't fit twice into its field is refused:
                `*/90 * * * *` wouldn't run every 90 minutes.
            args: The job's arguments, as in `insert`.
            timezone: The time zone of the expression, as a name such as "Europe/Berlin" or a
                `ZoneInfo`.
            missed: What to do about runs that were missed while no maintenance leader was running.
                "coalesce" enqueues one job for all of them, and "catch_up" enqueues one for each.
            start: The earliest time of a run, with a time zone. An interval counts from this time.
            end: The latest time of a run, with a time zone.
            jitter: The maximum delay of each run, in whole seconds or as a timedelta, up to a week.
                The actual delay is derived from the name, so it is the same for every run. Use it
                to spread out schedules that share an expression.
            connection: Make the change in this transaction: an `awa.Transaction`, or a connection
                or session that `awa.bridge` accepts. A draft that names a connection needs the same
                one here.
            key: In a fleet, the key that selects the database. It is ignored with `connection`.
            database: In a fleet, the name of the database. It can't be combined with `connection`.
            **options: The options of each job, as in `insert`: `kind`, `queue`, `priority`,
                `max_attempts`, `tags`, `metadata`, `expires`, `timeout`, `unique_opts`,
                `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`. `run_at`
                isn't allowed.

        Returns:
            The stored schedule, with its next run in `next_fire_at`.

        Raises:
            ValidationError: If an argument is invalid.
            Conflict: If a program declares a schedule with this name in its code.

        Example:
            >>> schedule = await client.set_cron_job(
            ...     "report-acme", "0 9 * * 1-5", {"customer": "acme"}, kind="send_report"
            ... )
            >>> schedule["description"]
            'At 09:00 on Monday through Friday'
        """
        context.refuse_in_workflow("set schedules", "await awa.step(…)")
        schedule = make_schedule(
            name,
            cron_expr,
            args,
            timezone=timezone,
            missed=missed,
            start=start,
            end=end,
            jitter=jitter,
            tasks=self.tasks,
            options=options,
        )
        if name in self.schedules:
            raise dynamic.declared_in_code(name, self.app)
        for pitfall in schedule.pitfalls():
            warn(UserWarning(f"the expression {cron_expr!r} of a schedule: {pitfall}"))
        schedule = self._with_published(schedule, args, options)
        if connection is None:
            refuse_unused([args], FOR_SCHEDULES)
            return await self._place_schedule(schedule, key, database)
        if database is not None:
            raise invalid_field("database", "can't be combined with connection")
        async with self._callers_connection(connection) as conn:
            refuse_unused([args], FOR_SCHEDULES, used=conn)
            return await dynamic.store(conn, schedule)

    async def _place_schedule(
        self, schedule: Schedule, key: Key | None, database: str | None
    ) -> CronJob:
        if database is not None:
            raise invalid_field("database", "needs a fleet, and this client has one database")
        async with self.connection() as conn:
            return await dynamic.store(conn, schedule)

    def _callers_connection(self, connection: object) -> AbstractAsyncContextManager[Connection]:
        """Use the argument `connection`. `AsyncClient` knows the libraries that it may be from."""
        raise NotImplementedError

    async def list_cron_jobs(
        self,
        *,
        retired: bool = False,
        limit: int = 50,
        cursor: str | None = None,
        search: str | None = None,
        kind: str | None = None,
    ) -> list[CronJob]:
        """List the stored schedules, ordered by name.

        Args:
            retired: Include the schedules that were removed from the code that declared them.
            limit: The maximum number of results, from 1 to 1,000.
            cursor: A cursor from `cron_jobs_page`, to continue after that page.
            search: Return only schedules with this text in their name, ignoring case.
            kind: Return only schedules whose jobs have this kind.

        Returns:
            The schedules. Each has its `name`, `cron_expr`, `state` ("active", "paused" or
            "retired") and `next_fire_at`, and the `args` and options of its jobs.

        Raises:
            ValidationError: If an argument is invalid.
        """
        schedules, _next = await service.page(
            self._databases, retired=retired, limit=limit, cursor=cursor, search=search, kind=kind
        )
        return schedules

    async def cron_jobs_page(
        self,
        *,
        retired: bool = False,
        limit: int = 50,
        cursor: str | None = None,
        search: str | None = None,
        kind: str | None = None,
    ) -> tuple[list[CronJob], str | None]:
        """Return one page of the stored schedules, ordered by name.

        Args:
            retired: Include the schedules that were removed from the code that declared them.
            limit: The maximum number of results, from 1 to 1,000.
            cursor: The cursor that was returned with the previous page, or None for the first page.
            search: Return only schedules with this text in their name, ignoring case.
            kind: Return only schedules whose jobs have this kind.

        Returns:
            The schedules, as in `list_cron_jobs`, and the cursor of the next page, which is None on
            the last page.

        Raises:
            ValidationError: If an argument is invalid.
        """
        return await service.page(
            self._databases, retired=retired, limit=limit, cursor=cursor, search=search, kind=kind
        )

    async def get_cron_job(
        self, name: str, *, ticks: int = 10, before: datetime | timedelta | str | None = None
    ) -> CronHistory:
        """Return a schedule with its latest ticks, the times at which it was due.

        Args:
            name: The schedule's name.
            ticks: The maximum number of ticks, from 1 to 1,000.
            before: Return the ticks before this time. A timedelta, or a text such as "3d", counts
                back from now.

        Returns:
            The schedule with its `ticks`, newest first. Each has its time in `tick`, a `job_id`,
            and a `state` such as "run", "failed" or "missed". `missed_ticks` counts how many of the
            last 1,000 ticks were missed.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the schedule doesn't exist.
        """
        app = self._app_of(name)
        return await history.get(self._databases, name, ticks=ticks, before=before, app=app)

    async def preview_cron_backfill(
        self,
        name: str,
        since: datetime | timedelta | str,
        until: datetime | timedelta | str | None = None,
    ) -> Backfill:
        """Show which missed runs `backfill_cron_job` would enqueue, without enqueueing any.

        Args:
            name: The schedule's name.
            since: The start of the range, inclusive. A timedelta, or a text such as "3d", counts
                back from now.
            until: The end of the range, inclusive, in the same formats. The default is now.

        Returns:
            A dict whose `ticks` lists the missed due times, oldest first. `recorded` counts the
            other ticks in the range.

        Raises:
            ValidationError: If the range is invalid or has more than 20,000 ticks.
            NotFound: If the schedule doesn't exist.
            Conflict: If the schedule is retired.
        """
        return await backfill.preview(self._databases, name, since, until, app=self._app_of(name))

    async def backfill_cron_job(
        self,
        name: str,
        since: datetime | timedelta | str,
        until: datetime | timedelta | str | None = None,
        *,
        reason: str | None = None,
    ) -> Backfill:
        """Enqueue a job for each tick (due time) that a schedule has missed within a range.

        This also works while the schedule is paused. No tick is enqueued twice, so it is safe to
        repeat the call. Ticks from before the schedule was created, or before its times last
        changed, are left out with a warning in the result.

        Args:
            name: The schedule's name.
            since: The start of the range, inclusive. A timedelta, or a text such as "3d", counts
                back from now.
            until: The end of the range, inclusive, in the same formats. The default is now.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            A dict with the missed `ticks` and the new `job_ids`. `queued` counts the ticks that the
            maintenance leader will enqueue later, for example when their unique key is free.

        Raises:
            ValidationError: If the range is invalid or has more than 20,000 ticks.
            NotFound: If the schedule doesn't exist.
            Conflict: If the schedule is retired.
        """
        app = self._app_of(name)
        return await backfill.backfill(self._databases, name, since, until, reason=reason, app=app)

    async def pause_cron_job(
        self, name: str, paused_by: str | None = None, *, reason: str | None = None
    ) -> CronJob:
        """Stop a schedule from enqueueing jobs, until `resume_cron_job` is called.

        Jobs that it has already enqueued still run. Pausing a paused schedule keeps the original
        pause, and adds `warnings` to the result.

        Args:
            name: The schedule's name.
            paused_by: The name to record for the pause. The default is the database user.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The updated schedule.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the schedule doesn't exist.
        """
        app = self._app_of(name)
        return await service.pause(self._databases, name, paused_by, reason=reason, app=app)

    async def resume_cron_job(self, name: str, *, reason: str | None = None) -> CronJob:
        """Resume a paused schedule from its next due time.

        Runs that were due during the pause are skipped. `backfill_cron_job` can enqueue them.

        Args:
            name: The schedule's name.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The updated schedule, with its next run in `next_fire_at`.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the schedule doesn't exist.
        """
        return await service.resume(self._databases, name, reason=reason, app=self._app_of(name))

    async def remove_cron_job(
        self, name: str, *, reason: str | None = None, connection: object = None
    ) -> CronJob:
        """Delete a dynamic or retired schedule, including its stored arguments.

        Jobs that it has already enqueued still run.

        Args:
            name: The schedule's name.
            reason: Why you make this change. The timeline shows this text.
            connection: Make the change in this transaction: an `awa.Transaction`, or a connection
                or session that `awa.bridge` accepts.

        Returns:
            The schedule as it was before the deletion.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the schedule doesn't exist.
            Conflict: If the schedule is declared in code and isn't retired. Remove its `periodic`
                call and deploy first.
        """
        callers_database = as_only(lambda: self._callers_connection(connection))
        target = self._databases if connection is None else callers_database
        return await service.remove(target, name, reason=reason, app=self._app_of(name))

    async def trigger_cron_job(self, name: str, *, reason: str | None = None) -> Job[Any]:
        """Enqueue a schedule's job now, in addition to its regular runs.

        This also works while the schedule is paused.

        Args:
            name: The schedule's name.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The enqueued job.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the schedule doesn't exist.
            UniqueConflict: If the schedule's jobs are unique, and another job holds the key.
        """
        return await service.trigger(self._databases, name, reason=reason, app=self._app_of(name))

    async def pause_cron_jobs(
        self,
        *,
        kind: str | None = None,
        search: str | None = None,
        reason: str | None = None,
        preview: bool = False,
        plan_token: str | None = None,
    ) -> CronChange:
        """Pause all schedules that match a job kind, a part of the name, or both.

        Args:
            kind: Select the schedules whose jobs have this kind.
            search: Select the schedules with this text in their name, ignoring case.
            reason: Why you make this change. The timeline shows this text.
            preview: Change nothing, and also return a `plan_token`.
            plan_token: The token of a preview. Only the schedules of that preview change.

        Returns:
            The `count` of schedules and a `sample`. If any were paused, `paused_since` has the time
            to pass to `resume_cron_jobs`.

        Raises:
            ValidationError: If the selection is missing, or the token is for another change.
            PlanDrifted: If the schedules differ from the preview, apart from later arrivals.
        """
        change = bulk_changes.Change("pause", kind, search)
        return await bulk_changes.apply(
            self._databases, change, reason=reason, preview=preview, plan_token=plan_token
        )

    async def resume_cron_jobs(
        self,
        *,
        kind: str | None = None,
        search: str | None = None,
        paused_since: datetime | timedelta | str | None = None,
        reason: str | None = None,
        preview: bool = False,
        plan_token: str | None = None,
    ) -> CronChange:
        """Resume the matching schedules from their next due times.

        Args:
            kind: Select the schedules whose jobs have this kind.
            search: Select the schedules with this text in their name, ignoring case.
            paused_since: Select the schedules that were paused at or after this time. A timedelta
                or a text such as "2h" counts back from now. By default, earlier pauses end too.
            reason: Why you make this change. The timeline shows this text.
            preview: Change nothing, and also return a `plan_token`.
            plan_token: The token of a preview. Only the schedules of that preview change.

        Returns:
            The `count` of schedules and a `sample`. A preview's `warnings` say who paused them and
            when.

        Raises:
            ValidationError: If the selection is missing, or the token is for another change.
            PlanDrifted: If the schedules differ from the preview, apart from later arrivals.
        """
        change = bulk_changes.Change(
            "resume", kind, search, paused_since=times.pause_time(paused_since)
        )
        return await bulk_changes.apply(
            self._databases, change, reason=reason, preview=preview, plan_token=plan_token
        )

    async def remove_cron_jobs(
        self,
        *,
        kind: str | None = None,
        search: str | None = None,
        reason: str | None = None,
        preview: bool = False,
        plan_token: str | None = None,
    ) -> CronChange:
        """Delete the matching dynamic schedules, including their stored arguments.

        Schedules that are declared in code are left out, and counted in `declared`.

        Args:
            kind: Select the schedules whose jobs have this kind.
            search: Select the schedules with this text in their name, ignoring case.
            reason: Why you make this change. The timeline shows this text.
            preview: Change nothing, and also return a `plan_token`.
            plan_token: The token of a preview. Only the schedules of that preview change.

        Returns:
            The `count` of schedules and a `sample`.

        Raises:
            ValidationError: If the selection is missing, or the token is for another change.
            PlanDrifted: If the schedules differ from the preview, apart from later arrivals.
        """
        change = bulk_changes.Change("remove", kind, search)
        return await bulk_changes.apply(
            self._databases, change, reason=reason, preview=preview, plan_token=plan_token
        )

    async def change_cron_jobs(
        self,
        *,
        kind: str | None = None,
        search: str | None = None,
        to_kind: str | None = None,
        to_queue: str | None = None,
        reason: str | None = None,
        preview: bool = False,
        plan_token: str | None = None,
    ) -> CronChange:
        """Change the job kind or the queue of the matching dynamic schedules.

        Schedules that are declared in code are left out, and counted in `declared`.

        Args:
            kind: Select the schedules whose jobs have this kind.
            search: Select the schedules with this text in their name, ignoring case.
            to_kind: The new kind of their jobs.
            to_queue: The new queue of their jobs.
            reason: Why you make this change. The timeline shows this text.
            preview: Change nothing, and also return a `plan_token`.
            plan_token: The token of a preview. Only the schedules of that preview change.

        Returns:
            The `count` of schedules and a `sample`.

        Raises:
            ValidationError: If the selection is missing, or the token is for another change.
            PlanDrifted: If the schedules differ from the preview, apart from later arrivals.
        """
        change = bulk_changes.Change("change", kind, search, to_kind, to_queue)
        return await bulk_changes.apply(
            self._databases, change, reason=reason, preview=preview, plan_token=plan_token
        )

    def _app_of(self, name: str) -> str | None:
        """Prefer this application's schedule to another one's of the same name.

        A client that is only a tool means the names that are listed.
        """
        return None if self.app == APP_DEFAULT and name not in self.schedules else self.app
