"""The client's methods for rules. Results are mappings: see docs/guide/rules.md."""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any
from uuid import UUID

from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.errors import Conflict
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.query.advising import remarks
    from awa.core.query.filter import JobFilter
    from awa.core.warning_codes import with_plain_warnings
    from awa.rules import service
    from awa.rules.defining.actions import Expiry
    from awa.rules.defining.declarations import Declaration
    from awa.rules.reading.read import StoredRule
    from awa.rules.service import RuleJob, RulePreview
    from awa.toolkit import selection
else:
    with_plain_warnings = lazy.name("awa.core.warning_codes", "with_plain_warnings")
    selection = lazy.module("awa.toolkit.selection")
    remarks = lazy.module("awa.core.query.advising.remarks")
    JobFilter = lazy.hint("awa.core.query.filter", "JobFilter")
    service = lazy.module("awa.rules.service")
    Expiry = lazy.hint("awa.rules.defining.actions", "Expiry")
    Declaration = lazy.name("awa.rules.defining.declarations", "Declaration")
    StoredRule = lazy.hint("awa.rules.reading.read", "StoredRule")
    RuleJob = lazy.hint("awa.rules.service", "RuleJob")
    RulePreview = lazy.hint("awa.rules.service", "RulePreview")


class RuleMethods(ClientBase):
    """The client's methods for rules."""

    @cached_property
    def declared_rules(self) -> MutableMapping[str, Declaration]:
        """The rules that this program declares, by name."""
        return {}

    def declare_rule(
        self,
        name: str,
        action: str,
        spec: Mapping[str, Any] | None,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        allow_all: bool = False,
    ) -> None:
        """Declare a permanent rule in code, such as a circuit breaker for a task.

        Call it before `client.start`. The rule is stored when a worker of this client starts. It
        never expires, but ends once the running workers of this `app` no longer declare it.

        Args:
            name: A name that identifies the rule across deploys.
            action: What the rule does, such as "hold" or "limit". `create_rule` lists the actions.
            spec: The parameters of the action, or None if it needs none.
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.

        Raises:
            ValidationError: If an argument is invalid, or the filter is empty without `allow_all`.
                Also if the search has a relative time, such as `age:>1h`.
            Conflict: If this client has been started, or already declares a rule with this name.

        Example:
            >>> client.declare_rule("payments", "breaker", {}, {"kind": "charge"})
        """
        job_filter = selection.for_declaration(filter)
        declaration = Declaration.parse(
            name,
            action,
            spec,
            job_filter,
            allow_all=allow_all,
            settings=self.settings,
            fleet_size=None if self._members is None else len(self._databases),
        )
        if name in self.declared_rules:
            raise Conflict(
                f"there is a rule {name!r} already", hint="give one of them another name"
            )
        self._refuse_if_started(f"the rule {name!r}")
        self.declared_rules[name] = declaration

    async def preview_rule(
        self,
        action: str,
        spec: Mapping[str, Any] | None,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
    ) -> RulePreview:
        """Show which waiting jobs a rule would apply to now, without creating it.

        Args:
            action: What the rule does, such as "hold" or "limit". `create_rule` lists the actions.
            spec: The parameters of the action, or None if it needs none.
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.

        Returns:
            The preview, with the number of jobs in `total_matched`, a `sample`, a `breakdown` and
            `warnings`. `running` counts the matching jobs that have already started, which the rule
            wouldn't interrupt. With `per`, `groups` has the values with the most waiting jobs.
            With `cost`, the preview's `cost` has their `total`, and the `least_seconds` they need.

        Raises:
            ValidationError: If an argument is invalid.
            AwaError: If counting the jobs takes more than a minute (code `too_slow`).
        """
        jobs = await selection.for_change(self._databases, filter)
        preview = await service.preview(
            self._databases, action, spec, jobs.filter, settings=self.settings
        )
        return with_plain_warnings(jobs.add_warnings(preview))

    async def create_rule(
        self,
        action: str,
        spec: Mapping[str, Any] | None,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        reason: str | None = None,
        expires_at: Expiry = None,
        allow_all: bool = False,
    ) -> StoredRule:
        """Create a rule, which applies to waiting and future jobs until it ends or expires.

        The call waits up to three seconds for workers to confirm the rule. After that, no job
        starts in violation of it, except on the workers listed in `unconfirmed`. Running jobs
        finish normally. Workers obey rules on their own, but a maintenance leader is needed to
        apply a rule to the whole backlog, to release jobs, and for "fair" and "breaker" to act.

        Args:
            action: What the rule does with matching jobs.

                - "hold": Keep them from starting.
                - "limit": Limit them across all workers. The spec has `max_running`, or
                  `rate_limit` and `rate_period_seconds`, or both limits. With `per`, such as
                  "tag:tenant", "context:tenant" or "arg:customer.id", each value has its own limit.
                  With `cost`, such as "arg:tokens", the rate limits the sum of that number, and a
                  job without one costs 1. A fleet divides a limit without `per` among its
                  databases, so its numbers must be at least the number of databases.
                - "fair": Let other jobs pass the jobs of a tenant that floods the queue. The spec's
                  `per` identifies the tenant.
                - "breaker": Hold them while many of them fail, as a circuit breaker. The spec may
                  have `per`, `failure_rate` (0.5 by default), `min_attempts`, `max_open_seconds` (a
                  day by default) and `observe` (only report).
                - "move_queue", "set_priority" or "cancel": Change them before they start. The spec
                  has the same fields as the bulk operation, except `running`.
            spec: The parameters of the action, or None if it needs none.
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.
                Rules can't select by IDs, states, or fields about ended jobs.
            reason: Why you make this change. The timeline shows this text.
            expires_at: When the rule ends automatically: a time, a duration from now (a timedelta
                or a text such as "2h"), or "never". The default is "never", but 24 hours from now
                for "move_queue", "set_priority" and "cancel".
            allow_all: Confirm that a missing or empty filter is meant to select every job.

        Returns:
            The rule. Pass its `id` to `end_rule`. Its `warnings` are also logged.

        Raises:
            ValidationError: If an argument is invalid, or the filter is empty without `allow_all`.
            Conflict: If 50 rules are already active, or the rule would change jobs in a way that
                needs an approval under the approval policy.

        Example:
            >>> rule = await client.create_rule("hold", {}, {"tag": "acme"}, expires_at="2h")
            >>> rule["state"]
            'active'
            >>> (await client.end_rule(rule["id"]))["state"]
            'ended'
        """
        jobs = await selection.for_change(self._databases, filter)
        rule = await service.create(
            self._databases,
            action,
            spec,
            jobs.filter,
            reason=reason,
            expires_at=expires_at,
            allow_all=allow_all,
            settings=self.settings,
        )
        return remarks.logged(jobs.add_warnings(rule))

    async def get_rule(self, rule_id: UUID | str) -> StoredRule:
        """Return a rule with its job counts and its history.

        Args:
            rule_id: The rule's ID, or a unique prefix of at least four characters.

        Returns:
            The rule with its `state` and `events`. `affected` counts all jobs that it has held or
            changed, and `held` counts the jobs that it holds now. `values` lists what it currently
            restricts, such as the tenants whose breaker is open.

        Raises:
            NotFound: If the rule doesn't exist.
        """
        return await service.get(self._databases, rule_id)

    async def list_rules(
        self, *, ended: bool = False, limit: int = PAGE_DEFAULT_ROWS
    ) -> list[StoredRule]:
        """List the rules that are active or still gradually releasing their jobs, newest first.

        Args:
            ended: Also include the rules that have ended or expired.
            limit: The maximum number of results, from 1 to 1,000.

        Returns:
            The rules, without the `values` and `events` that `get_rule` adds.

        Raises:
            ValidationError: If the limit is out of range.
        """
        rules, _ = await service.page(self._databases, ended=ended, limit=limit)
        return rules

    async def rule_jobs_page(
        self, rule_id: UUID | str, *, limit: int = PAGE_DEFAULT_ROWS, cursor: str | None = None
    ) -> tuple[list[RuleJob], str | None]:
        """Return one page of the jobs that a rule has affected or couldn't evaluate, by job ID.

        Args:
            rule_id: The rule's ID, or a unique prefix of at least four characters.
            limit: The maximum number of results, from 1 to 1,000.
            cursor: The cursor that was returned with the previous page, or None for the first page.

        Returns:
            The entries and the cursor of the next page, which is None on the last page. Each entry
            has a `job_id` and an `outcome`: "held", "released", "changed" or "left_alone".

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the rule doesn't exist.
        """
        return await service.jobs_page(self._databases, rule_id, limit=limit, cursor=cursor)

    async def change_rule(
        self,
        rule_id: UUID | str,
        *,
        spec: Mapping[str, Any] | None = None,
        expires_at: Expiry = None,
        reason: str | None = None,
    ) -> StoredRule:
        """Change the expiry or the spec of an active rule.

        In a fleet, this also copies the rule to the databases that are missing it.

        Args:
            rule_id: The rule's ID, or a unique prefix of at least four characters.
            spec: The new spec of a "limit", "fair" or "breaker" rule. It replaces the whole spec
                except for `per`, which can't change, and `cost`, which stays unless the spec has
                another `cost` or sets it to None. None keeps the spec.
            expires_at: The new expiry: a time, a duration from now (a timedelta or a text such as
                "2h"), or "never". None keeps the expiry.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The updated rule.

        Raises:
            ValidationError: If a value is invalid, no change is given, or the rule's action doesn't
                allow a new spec.
            NotFound: If the rule doesn't exist.
            Conflict: If the rule has ended.
        """
        rule = await service.change(
            self._databases,
            rule_id,
            spec=spec,
            expires_at=expires_at,
            reason=reason,
            settings=self.settings,
        )
        return remarks.logged(rule)

    async def end_rule(
        self,
        rule_id: UUID | str,
        *,
        spread_seconds: float | timedelta | None = None,
        reason: str | None = None,
    ) -> StoredRule:
        """End a rule, and release the jobs that it holds.

        The call releases up to 5,000 jobs itself, and the maintenance leader releases the others.
        Jobs that the rule has changed stay changed. To restore them, pass the rule's ID to
        `client.bulk.undo` afterwards. A declared rule returns when the next worker that
        declares it starts.

        Args:
            rule_id: The rule's ID, or a unique prefix of at least four characters.
            spread_seconds: Release the jobs evenly over this period, in seconds or as a timedelta,
                instead of all at once. Call again with another period to change the pace, or with
                0 to release the rest now.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The ended rule. `held` counts the jobs that haven't been released yet.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the rule doesn't exist.
        """
        rule = await service.end(
            self._databases,
            rule_id,
            spread_seconds=spread_seconds,
            reason=reason,
        )
        return remarks.logged(rule)
