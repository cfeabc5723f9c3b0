"""The fleet's methods for batch operations. The client's shorthands call them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from uuid import UUID

from awa.apps.fleet.members import FleetBase
from awa.batch import fleet
from awa.batch.client import Filter, Row
from awa.batch.operation import operation_changes
from awa.batch.read import Page
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.fleet.gather import Databases
from awa.core.query import remarks


class FleetOperations(FleetBase):
    """Batch operations that span databases. The options are those of `AsyncClient`."""

    async def preview_batch_operation(
        self, op_kind: str, spec: Mapping[str, Any], filter: Filter = None
    ) -> Row:
        """Return what an operation would change, in total and in each of the `databases`."""
        return await fleet.preview(self._connections, op_kind, filter, spec, **self._limits)

    async def submit_batch_operation(
        self, op_kind: str, spec: Mapping[str, Any], filter: Filter = None, **options: Any
    ) -> Row:
        """Submit an operation to all databases. Those that are down are listed as `missing`."""
        options |= self._limits
        row = await fleet.submit(self._connections, op_kind, filter, spec, **options)
        return remarks.logged(row)

    async def submit_missing_parts(
        self, operation_id: UUID | str, *, plan_token: str | None = None
    ) -> Row:
        """Submit an operation to the databases that it lists as `missing`, and return it.

        Raises Conflict if it was paused, cancelled or undone, and DatabaseError if they are down.
        """
        options = self._limits | {"plan_token": plan_token}
        return await fleet.submit_missing(self._connections, operation_id, **options)

    async def get_batch_operation(self, operation_id: UUID | str) -> Row:
        """Return an operation. Its state isn't final while a submitted part is unreachable."""
        return await fleet.get(self._connections, operation_id)

    async def list_batch_operations(
        self, *, state: str | None = None, limit: int = PAGE_DEFAULT_ROWS
    ) -> list[Row]:
        """Return operations, newest first."""
        rows, cursor = await self.batch_operations_page(state=state, limit=limit)
        while cursor and len(rows) < limit:
            more, cursor = await self.batch_operations_page(state=state, limit=limit, cursor=cursor)
            rows += more
        return rows[:limit]

    async def batch_operations_page(self, **options: Any) -> Page:
        """Return operations, newest first, and the next cursor."""
        return await fleet.operations_page(self._connections, **options)

    async def cancel_batch_operation(self, operation_id: UUID | str, **options: Any) -> Row:
        """Cancel the parts that are active."""
        return await fleet.cancel(self._connections, operation_id, **options)

    async def pause_batch_operation(self, operation_id: UUID | str, **options: Any) -> Row:
        """Pause the parts that are active."""
        return await fleet.pause(self._connections, operation_id, **options)

    async def resume_batch_operation(self, operation_id: UUID | str, **options: Any) -> Row:
        """Resume the parts that are paused."""
        return await fleet.resume(self._connections, operation_id, **options)

    async def change_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None, **changes: Any
    ) -> Row:
        """Change the rate or the priority of the parts that are active."""
        checked = operation_changes(**changes)
        return await fleet.change(self._connections, operation_id, checked, reason=reason)

    async def preview_undo_batch_operation(self, operation_id: UUID | str) -> Row:
        """Return what an undo would restore, in total and in each of the `databases`."""
        return await fleet.preview_undo(self._connections, operation_id, **self._limits)

    async def undo_batch_operation(self, operation_id: UUID | str, **options: Any) -> Row:
        """Submit one undo to all databases in which the operation has changed jobs."""
        return await fleet.undo(self._connections, operation_id, **options | self._limits)

    async def list_batch_operation_items(self, operation_id: UUID | str, **given: Any) -> list[Row]:
        """Return items by job id, each with its `database`."""
        return (await self.batch_operation_items_page(operation_id, **given))[0]

    async def batch_operation_items_page(self, operation_id: UUID | str, **given: Any) -> Page:
        """Return items by job id, and the next cursor."""
        return await fleet.items_page(self._connections, operation_id, **given)

    @property
    def _rule_databases(self) -> Databases:
        return self._connections

    @property
    def _databases(self) -> Databases:
        return self._connections

    @property
    def _limits(self) -> dict[str, Any]:
        return {"plan_limits": self.settings.plan_limits}
