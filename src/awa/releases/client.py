"""The client's methods for releases."""

from __future__ import annotations

from typing import TYPE_CHECKING

from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.query.advising import remarks
    from awa.releases import service
    from awa.releases.service import Release
else:
    remarks = lazy.module("awa.core.query.advising.remarks")
    service = lazy.module("awa.releases.service")
    Release = lazy.hint("awa.releases.service", "Release")


class ReleaseMethods(ClientBase):
    """The client's methods for releases."""

    async def list_releases(self, *, limit: int = PAGE_DEFAULT_ROWS) -> list[Release]:
        """List the releases of your code that workers have reported through `AWA_RELEASE`.

        Args:
            limit: The maximum number of results, from 1 to 1,000.

        Returns:
            The running and paused releases, followed by the others, each group with the latest
            deploy first. Each dict has the `release` name, `deployed_at`, `paused`, its `queues`,
            and the numbers of its `workers` and `crashes`.

        Raises:
            ValidationError: If the limit is out of range.
        """
        return await service.list_releases(
            self._databases, limit, stale_after_s=self.settings.stale_after_s
        )

    async def pause_release(
        self,
        release: str,
        paused_by: str | None = None,
        reason: str | None = None,
        *,
        allow_unknown: bool = False,
    ) -> Release:
        """Stop the workers of a release from claiming jobs, for example after a bad deploy.

        They finish the jobs that have started, and hand back the others. Workers of other releases
        keep running. Call `resume_release` to end the pause.

        Args:
            release: The value of the workers' `AWA_RELEASE`.
            paused_by: The name to record for the pause. The default is the database user.
            reason: Why you make this change. The timeline shows this text.
            allow_unknown: Pause the release even if none of its workers has started yet.

        Returns:
            The paused release. Its `warnings`, if present, name the queues that have no other
            worker.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If no worker has reported the release, and `allow_unknown` isn't set.
        """
        paused_release = await service.pause(
            self._databases,
            release,
            paused_by,
            reason,
            allow_unknown=allow_unknown,
            stale_after_s=self.settings.stale_after_s,
        )
        return remarks.logged(paused_release)

    async def resume_release(self, release: str, *, reason: str | None = None) -> Release:
        """Let the workers of a paused release claim jobs again.

        Args:
            release: The value of the workers' `AWA_RELEASE`.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The updated release.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the release is unknown.
        """
        return await service.resume(
            self._databases, release, reason, stale_after_s=self.settings.stale_after_s
        )
