"""Send a notice when a finding of the diagnosis begins, and when it ends.

The leader compares the findings with those in the database, and stores the notices in the same
transaction. A task for each receiver delivers them outside of any transaction, so a slow receiver
delays nothing else. See docs/internals/monitoring.md#notices.
"""

import asyncio
from collections.abc import Sequence
from datetime import datetime
from time import monotonic
from typing import Final

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.db.reading import clock
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining.leases import Guard, LeaseLost
from awa.core.engine.observing import metrics
from awa.core.logs import Log
from awa.core.query.redaction.masking import DEFAULT_MASK, Mask, masking
from awa.core.settings import Settings
from awa.core.support.waiting import wait
from awa.core.units.formatting import quantity
from awa.core.webhooks import RANKS
from awa.monitoring.diagnosing import diagnosis, installation
from awa.monitoring.diagnosing.version_findings import about_versions
from awa.monitoring.findings import Finding, Severity
from awa.monitoring.notifying import endings
from awa.monitoring.notifying.messages import compose
from awa.monitoring.notifying.receivers import SEND_MAX_S, WITHOUT_ENDS, Receiver, receivers
from awa.monitoring.notifying.redaction import redacted

INTERVAL_S: Final = 5.0
INTERVAL_MAX_S: Final = 30.0
# The interval grows so that the diagnosis takes at most this share of the time.
BUSY_SHARE: Final = 0.1
INSTALLATION_INTERVAL_S: Final = 300.0
# After a worker has ended, these findings are normal until its replacement has started.
OF_RESTARTS: Final = [
    "no_workers",
    "unserved_queue",
    "unknown_kind",
    "misplaced_jobs",
    "workflows_blocked",
]
RESTART_S: Final = 60.0
# unwritable.py sends these, because they may be impossible to store.
FROM_MEMORY: Final = ("disk_full", "read_only")
# A finding ends when it has been absent for this long. The time grows if it keeps coming back.
QUIET_S: Final = 15.0
QUIET_MAX_S: Final = 30 * 60.0
CALM_S: Final = 2 * 60 * 60.0
# More findings of one code than this, if they begin together, share their notices.
TOGETHER_MAX: Final = 3
# While a code has this many open episodes, its new findings are gathered for some time.
OPEN_MAX_EPISODES: Final = 10
GATHER_S: Final = 60.0
NAMED_MAX_FINDINGS: Final = 100
RETRY_FIRST_S: Final = 4.0
RETRY_MAX_S: Final = 300.0
KEEP_S: Final = 24 * 60 * 60.0
# How long a leader that steps down waits for a notice that is being sent.
STOP_MAX_S: Final = 2.0

log = Log("awa")


class Notifier:
    """The notices of one term of the leader."""

    def __init__(self, pool: Pool, settings: Settings, guard: Guard) -> None:
        self.receivers = receivers(settings)
        self._pool = pool
        self._settings = settings
        self._guard = guard
        self._due = {receiver.name: asyncio.Event() for receiver in self.receivers}
        self._installation: list[Finding] = []
        self._installation_due_s = 0.0

    async def run(self, stop: asyncio.Event) -> None:
        """Watch and send until `stop` is set. Returns at once if there is no receiver."""
        if not self.receivers:
            return
        tasks = [
            asyncio.create_task(self._keep_sending(receiver, stop)) for receiver in self.receivers
        ]
        tasks.append(asyncio.create_task(self._keep_watching(stop)))
        try:
            await stop.wait()
            self._wake_senders()
            await asyncio.wait(tasks, timeout=STOP_MAX_S)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _keep_watching(self, stop: asyncio.Event) -> None:
        while not stop.is_set():
            began_s = monotonic()
            try:
                await self.check()
            except LeaseLost:
                return
            except Exception as problem:
                metrics.maintenance_failed("notices", problem)
            self._wake_senders()
            pause_s = min(max(INTERVAL_S, (monotonic() - began_s) / BUSY_SHARE), INTERVAL_MAX_S)
            await wait(stop, pause_s)

    async def check(self, now: datetime | None = None) -> None:
        """Run the diagnosis, and store the notices for what has changed."""
        async with connection(self._pool) as conn:
            findings = await self._examine(conn)
            mask = Mask.of(self._settings.masked_keys)
            async with conn.transaction():
                await self._guard.enter(conn)
                await record(conn, findings, self.receivers, now or await clock(conn), mask)

    async def _examine(self, conn: Connection) -> list[Finding]:
        if monotonic() >= self._installation_due_s:
            before = self._installation
            self._installation = _open([*await installation.examine(conn), *about_versions()])
            # A change is confirmed by the next check, like any other finding.
            if [finding.key for finding in before] == [
                finding.key for finding in self._installation
            ]:
                self._installation_due_s = monotonic() + INSTALLATION_INTERVAL_S
        with masking(Mask.of(self._settings.masked_keys), searchable=False):
            stale_after_s = self._settings.stale_after_s
            running = await diagnosis.examine(conn, stale_after_s=stale_after_s, thorough=False)
        return [*self._installation, *_open(running)]

    def _wake_senders(self) -> None:
        for due in self._due.values():
            due.set()

    async def _keep_sending(self, receiver: Receiver, stop: asyncio.Event) -> None:
        if unusable := await receiver.problem():
            log.error("notices can't be sent to the receiver %s: %s", receiver.name, unusable)
        elif not await receiver.takes_ends():
            log.warning("the receiver %s %s", receiver.name, WITHOUT_ENDS)
        due = self._due[receiver.name]
        while not stop.is_set():
            due.clear()
            try:
                if await self.send_next(receiver):
                    continue
            except Exception as problem:
                metrics.maintenance_failed("notices", problem)
            await due.wait()

    async def send_next(self, receiver: Receiver) -> bool:
        """Send the next notice that is due. Returns whether the one after it can follow at once."""
        async with connection(self._pool) as conn:
            params = {"receiver": receiver.name, "reserved_s": SEND_MAX_S + INTERVAL_S}
            notice = await run.row(conn, "notifying/take_notice", params)
            if notice is None:
                return False
            notice["outcome"] = await endings.outcome(conn, notice)
            if notice["outcome"] is None:
                notice["remaining_jobs"] = await endings.remaining_jobs(conn, notice)
        delivered = list(notice["delivered"])
        error = await receiver.send(compose(notice, self._settings.console_address), delivered)
        if error is not None:
            whom = "some recipients of the receiver" if delivered else "the receiver"
            then = "given up for the next one" if notice["is_last_attempt"] else "retried for a day"
            log.warning("a notice to %s %s failed: %s; it is %s", whom, receiver.name, error, then)
        async with connection(self._pool) as conn:
            if error is None or notice["is_last_attempt"]:
                await run.count(conn, "notifying/delete_notice", {"id": notice["id"]})
                return True
            waits = {"first_s": RETRY_FIRST_S, "longest_s": RETRY_MAX_S}
            params = {"id": notice["id"], "error": error, "delivered": delivered[:], **waits}
            await run.count(conn, "notifying/postpone_notice", params)
        return bool(delivered)


def _open(findings: Sequence[Finding]) -> list[Finding]:
    return [
        finding
        for finding in findings
        if finding.severity is not Severity.OK and finding.code not in FROM_MEMORY
    ]


async def record(
    conn: Connection,
    findings: Sequence[Finding],
    to: Sequence[Receiver],
    now: datetime,
    mask: Mask = DEFAULT_MASK,
) -> None:
    """Store the present findings, and the notices of those that have begun or ended."""
    present: dict[str, Row] = {}
    for finding, document in zip(findings, await redacted(conn, findings, mask), strict=True):
        rank = RANKS.index(finding.severity) + 1
        document["place"] = len(present)
        # Of findings with the same key, the first is the most severe.
        present.setdefault(finding.key, {"key": finding.key, "rank": rank, "finding": document})
    lowest_ranks = {receiver.name: RANKS.index(receiver.least) + 1 for receiver in to}
    documents = Jsonb(list(present.values()))
    steps: dict[str, Row] = {
        "see_findings": {"findings": documents},
        "begin_episodes": {
            "of_restarts": OF_RESTARTS,
            "restart_s": RESTART_S,
            "together_max": TOGETHER_MAX,
            "open_max": OPEN_MAX_EPISODES,
            "gather_s": GATHER_S,
        },
        "announce_findings": {"receivers": Jsonb(lowest_ranks), "named_max": NAMED_MAX_FINDINGS},
        "end_findings": {"findings": documents, "quiet_s": QUIET_S, "quiet_max_s": QUIET_MAX_S},
    }
    for name, params in steps.items():
        await run.count(conn, f"notifying/{name}", {**params, "now": now})
    ages = {"calm_s": CALM_S, "keep_s": KEEP_S, "now": now}
    for row in await run.rows(conn, "notifying/forget_findings", ages):
        notices = quantity(row["notices"], "undelivered notice")
        log.error("gave up %s to the receiver %s after a day", notices, row["receiver"])
