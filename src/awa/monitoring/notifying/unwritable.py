"""Send a notice from memory while the database can't be written.

Other notices are stored first, and need a leader. Without writes nobody can take the lease, so the
process that held it last is the only one to report.
"""

import asyncio
import math
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from time import monotonic
from typing import Final
from uuid import uuid4

from awa.core.db import disk, run
from awa.core.db.errors import is_disk_full, is_lost_connection
from awa.core.db.pool import Pool, connection, is_exhausted
from awa.core.db.run import Row
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.support.waiting import Backoff, wait
from awa.monitoring.diagnosing.installation import DISK_FULL
from awa.monitoring.findings import Finding, Severity
from awa.monitoring.notifying import notices
from awa.monitoring.notifying.messages import Message, compose
from awa.monitoring.notifying.receivers import Receiver, receivers

READ_ONLY: Final = Finding(
    "read_only",
    Severity.PROBLEM,
    disk.READ_ONLY.capitalize(),
    "Jobs can't be enqueued, started or finished. The server is a standby, or "
    "default_transaction_read_only is on. Some providers set that when the disk is full.",
    command="awa doctor",
)
UNREACHABLE: Final = Finding(
    "database_unreachable",
    Severity.PROBLEM,
    "The maintenance leader can't reach the database",
    "If the server is down, no jobs run. PostgreSQL also stops when it has no space for pg_wal.",
    "Check the server, its disk and the network.",
    "awa doctor",
)
# How long writes must have been impossible, so that a switchover or a restart pages nobody.
LASTING_S: Final = {DISK_FULL: 1.0, READ_ONLY: 15.0, UNREACHABLE: 60.0}
CHECK_MAX_S: Final = 15.0

log = Log("awa")


class WriteAlarm:
    """Reports one incident at a time, even if its cause changes.

    `led_since` returns the monotonic time since which no other process has been the leader, or None
    if another one has been the last.
    """

    def __init__(
        self, pool: Pool, settings: Settings, led_since: Callable[[], float | None]
    ) -> None:
        self._pool = pool
        self._settings = settings
        self._led_since = led_since
        self._outboxes = {receiver: asyncio.Queue[Message]() for receiver in receivers(settings)}
        self._database: str | None = None
        self._notice: Row | None = None
        self._is_announced = False
        self._began_s = self._seen_s = -math.inf
        self._quiet = Backoff(notices.QUIET_S, notices.QUIET_MAX_S, 4)

    async def run(self, stop: asyncio.Event) -> None:
        """Watch and send until `stop` is set. Returns at once if there is no receiver."""
        async with asyncio.TaskGroup() as group:
            senders = [
                group.create_task(_keep_sending(receiver, outbox))
                for receiver, outbox in self._outboxes.items()
            ]
            while senders and not await wait(stop, notices.INTERVAL_S):
                try:
                    self.see(await self.examine(), monotonic())
                except Exception as problem:
                    metrics.maintenance_failed("notices", problem)
            for sender in senders:
                sender.cancel()

    async def examine(self) -> Finding | None:
        """Return why the database can't be written, if this process is the one to report it."""
        since_s = -math.inf if self._is_announced else self._led_since()
        if since_s is None:
            return None
        borrow = partial(connection, self._pool)
        try:
            async with asyncio.timeout(CHECK_MAX_S):
                async with borrow() as conn:
                    self._database = await run.value(conn, "awa.fleet_name", {})
                cause = await disk.why_unwritable(self._pool, borrow, since_s=since_s)
        except TimeoutError:
            return UNREACHABLE
        except AwaError as error:
            if is_disk_full(error):
                return DISK_FULL
            if is_lost_connection(error) and not is_exhausted(self._pool, error):
                return UNREACHABLE
            raise
        return {disk.FULL: DISK_FULL, disk.READ_ONLY: READ_ONLY, None: None}[cause]

    def see(self, finding: Finding | None, now_s: float) -> None:
        """Begin, continue or end the incident after a check."""
        if finding is not None:
            self._see_problem(finding, now_s)
        elif self._notice is None or not self._is_announced:
            self._notice = None
        elif now_s - self._seen_s >= self._quiet.next_s:
            self._post(self._notice, "ended")
            self._notice = None
            self._is_announced = False
            self._quiet.advance()

    def _see_problem(self, finding: Finding, now_s: float) -> None:
        now = datetime.now(UTC)
        if self._notice is None:
            self._notice = {"episode": uuid4(), "began_at": now}
            self._began_s = now_s
            if now_s - self._seen_s > notices.CALM_S:
                self._quiet.reset()
        self._notice["at"] = now
        self._seen_s = now_s
        if not self._is_announced and now_s - self._began_s >= LASTING_S[finding]:
            self._notice |= {"finding": finding.json(), "database": self._database}
            self._is_announced = True
            self._post(self._notice, "began")

    def _post(self, notice: Row, event: str) -> None:
        message = compose(notice | {"event": event}, self._settings.console_address)
        for outbox in self._outboxes.values():
            outbox.put_nowait(message)


async def _keep_sending(receiver: Receiver, outbox: asyncio.Queue[Message]) -> None:
    while True:
        message = await outbox.get()
        delivered = list[str]()
        pause = Backoff(notices.RETRY_FIRST_S, notices.RETRY_MAX_S)
        until_s = monotonic() + notices.KEEP_S
        while error := await receiver.send(message, delivered):
            # Recipients that have this notice must get the next one.
            is_last = monotonic() > until_s or (delivered and not outbox.empty())
            then = "given up" if is_last else "retried for a day"
            log.warning(
                "a notice to the receiver %s failed: %s; it is %s", receiver.name, error, then
            )
            if is_last:
                break
            await asyncio.sleep(pause.advance())
