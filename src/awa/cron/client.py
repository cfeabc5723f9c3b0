"""The client's methods for schedules."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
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
from awa.cron.schedule import Missed, Schedule, make_schedule
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.db.run import Connection
    from awa.core.fleet.placement import Key
    from awa.cron import backfill, created, history, many, service, times
    from awa.cron.backfill import Backfill
    from awa.cron.history import CronHistory
    from awa.cron.many import CronChange
    from awa.cron.service import CronJob
else:
    backfill = lazy.module("awa.cron.backfill")
    created = lazy.module("awa.cron.created")
    Connection = lazy.hint("awa.core.db.run", "Connection")
    Key = lazy.hint("awa.core.fleet.placement", "Key")
    history = lazy.module("awa.cron.history")
    many = lazy.module("awa.cron.many")
    service = lazy.module("awa.cron.service")
    times = lazy.module("awa.cron.times")
    Backfill = lazy.hint("awa.cron.backfill", "Backfill")
    CronHistory = lazy.hint("awa.cron.history", "CronHistory")
    CronChange = lazy.hint("awa.cron.many", "CronChange")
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
        """Declare a schedule: `periodic("report", "0 9 * * 1-5", Report(…),
        timezone="Europe/Berlin")`.

        The expression has five fields (minute, hour, day, month, weekday), or six with seconds
        first. It may also be a shorthand such as `@daily`, or a timedelta for an interval. One that
        can't mean what it says, such as `*/90 * * * *`, causes a UserWarning. There is no
        tick before `start` or after `end`, and an interval counts from `start`.

        The arguments may be preceded by their type. If runs are missed because there is no
        maintenance leader, one job is enqueued for all of them (`missed="coalesce"`) or one for
        each ("catch_up"). The options are those of `insert`, without `run_at`.

        Schedules are stored when a worker of this client starts, and retired when no running worker
        of this `app` declares them. Programs that share a database need different `app` names.
        Raises ValidationError, and Conflict for a duplicate name.
        """
        given = args_type if args is _LEFT_OUT else args
        schedule = make_schedule(
            name,
            cron_expr,
            given,
            timezone=timezone,
            missed=missed,
            start=start,
            end=end,
            tasks=self.tasks,
            options=options,
        )
        if name in self.schedules:
            raise Conflict(
                f"there is a schedule {name!r} already", hint="give one of them another name"
            )
        for pitfall in schedule.pitfalls():
            warn(UserWarning(f"the schedule {name!r} ({cron_expr}): {pitfall}"))
        self._warn_if_started(f"the schedule {name!r}")
        self.schedules[name] = schedule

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
        """Create or replace a schedule, which stays until `remove_cron_job`.

        The times and options are those of `periodic`. With `jitter`, it runs later by a part of
        that many seconds, which depends only on its name. With `connection`, the change is part of
        its transaction. It is an `awa.Transaction`, or a connection or session that `awa.bridge`
        accepts. In a fleet, `key` or `database` places a schedule that has no `connection`. Raises
        ValidationError, and Conflict for a name that a program declares.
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
            raise created.declared_in_code(name, self.app)
        for pitfall in schedule.pitfalls():
            warn(UserWarning(f"the expression {cron_expr!r} of a schedule: {pitfall}"))
        if connection is None:
            return await self._place_schedule(schedule, key, database)
        if database is not None:
            raise invalid_field("database", "can't be combined with connection")
        async with self._callers_connection(connection) as conn:
            return await created.store(conn, schedule)

    async def _place_schedule(
        self, schedule: Schedule, key: Key | None, database: str | None
    ) -> CronJob:
        if database is not None:
            raise invalid_field("database", "needs a fleet, and this client has one database")
        async with self.connection() as conn:
            return await created.store(conn, schedule)

    def _callers_connection(self, given: object) -> AbstractAsyncContextManager[Connection]:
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
        """Return schedules by name. `retired` includes those that no program declares any more.

        `search` is a part of the name, and `kind` is the kind of their jobs.
        """
        rows, _next = await service.page(
            self._databases, retired=retired, limit=limit, cursor=cursor, search=search, kind=kind
        )
        return rows

    async def cron_jobs_page(
        self,
        *,
        retired: bool = False,
        limit: int = 50,
        cursor: str | None = None,
        search: str | None = None,
        kind: str | None = None,
    ) -> tuple[list[CronJob], str | None]:
        """As `list_cron_jobs`, with the cursor of the next page (None: the last page)."""
        return await service.page(
            self._databases, retired=retired, limit=limit, cursor=cursor, search=search, kind=kind
        )

    async def get_cron_job(
        self, name: str, *, ticks: int = 10, before: datetime | timedelta | str | None = None
    ) -> CronHistory:
        """Return a schedule with its last `ticks`, or those `before` a time. Raises NotFound.

        The `state` of a tick says whether it has run, has failed or was missed.
        """
        app = self._app_of(name)
        return await history.get(self._databases, name, ticks=ticks, before=before, app=app)

    async def preview_cron_backfill(
        self,
        name: str,
        since: datetime | timedelta | str,
        until: datetime | timedelta | str | None = None,
    ) -> Backfill:
        """Return the `ticks` that `backfill_cron_job` would enqueue, and change nothing."""
        return await backfill.preview(self._databases, name, since, until, app=self._app_of(name))

    async def backfill_cron_job(
        self,
        name: str,
        since: datetime | timedelta | str,
        until: datetime | timedelta | str | None = None,
        *,
        reason: str | None = None,
    ) -> Backfill:
        """Enqueue a job for each tick that a schedule has missed, even while it is paused.

        The range includes both ends, and `until` is now by default. A timedelta or a text such as
        "3d" counts back from now. No tick is enqueued twice, so the call can be repeated. Raises
        NotFound, ValidationError, and Conflict for a retired schedule.
        """
        app = self._app_of(name)
        return await backfill.backfill(self._databases, name, since, until, reason=reason, app=app)

    async def pause_cron_job(
        self, name: str, paused_by: str | None = None, *, reason: str | None = None
    ) -> CronJob:
        """Pause a schedule. Raises NotFound."""
        app = self._app_of(name)
        return await service.pause(self._databases, name, paused_by, reason=reason, app=app)

    async def resume_cron_job(self, name: str, *, reason: str | None = None) -> CronJob:
        """Resume a schedule from its next due time. Raises NotFound."""
        return await service.resume(self._databases, name, reason=reason, app=self._app_of(name))

    async def remove_cron_job(
        self, name: str, *, reason: str | None = None, connection: object = None
    ) -> CronJob:
        """Delete a created or a retired schedule with its arguments. Raises NotFound, Conflict.

        `connection` is as for `set_cron_job`.
        """
        given = as_only(lambda: self._callers_connection(connection))
        target = self._databases if connection is None else given
        return await service.remove(target, name, reason=reason, app=self._app_of(name))

    async def trigger_cron_job(self, name: str, *, reason: str | None = None) -> Job[Any]:
        """Enqueue a schedule's job now, even while it is paused.

        Raises NotFound, UniqueConflict.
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
        """Pause the schedules with this `kind` of job, and this `search` in their name.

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
        change = many.Change("pause", kind, search)
        return await many.apply(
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
        """Resume schedules from their next due times.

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
        change = many.Change("resume", kind, search, paused_since=times.pause_time(paused_since))
        return await many.apply(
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
        """Delete created schedules with their arguments.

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
        change = many.Change("remove", kind, search)
        return await many.apply(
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
        """Give created schedules another kind or queue.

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
        change = many.Change("change", kind, search, to_kind, to_queue)
        return await many.apply(
            self._databases, change, reason=reason, preview=preview, plan_token=plan_token
        )

    def _app_of(self, name: str) -> str | None:
        """Prefer this application's schedule to another one's of the same name.

        A client that is only a tool means the names that are listed.
        """
        return None if self.app == APP_DEFAULT and name not in self.schedules else self.app
