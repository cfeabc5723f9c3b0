"""The idle workers of a queue take turns, so that one job causes one claim.

PostgreSQL delivers notifications to all listeners in the same order. A worker that becomes idle or
busy sends the *line* of idle workers. From then on, everybody counts the notifications of new jobs,
and knows whose turn each one is without a further message.

- The worker whose turn it is claims. Unless it then sees the end of the queue, it wakes others.
- If it can't claim, it leaves the line and wakes the next worker.
- A frozen or killed worker does neither. So each of the others *stands in* within a second, unless
  it has claimed since.
- A worker that has seen the end of the queue calls off the stand-ins. After its own turn, it first
  waits a moment, because the next job makes that message unnecessary.

A worker that isn't in the line claims for every notification.
"""

import asyncio
from collections.abc import Coroutine, Mapping
from time import monotonic
from typing import Any, Final, Literal
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.core.db.listener import Listener
from awa.core.engine.working.claim import Claimed
from awa.core.engine.working.idle import PollPolicy, Sleeper

# The next worker in the line stands in after the minimum delay, and the last worker before the
# maximum.
STAND_IN_MIN_S: Final = 0.25
STAND_IN_MAX_S: Final = 0.75
# While jobs arrive, the line is sent again at this age, which removes killed workers.
LINE_MAX_S: Final = 5.0
LINE_MAX_WORKERS: Final = 600

Whom = Literal["next", "all"]


class RoundRobinSleeper(Sleeper):
    """The sleep of one queue, which leaves most notifications to the other idle workers."""

    def __init__(
        self, name: str, poll_min_s: float, poll_max_s: float, poll_policy: PollPolicy
    ) -> None:
        super().__init__(name, poll_min_s, poll_max_s, poll_policy)
        self.line: list[int] = []  # the server processes of the listeners; the first one is next
        self._pid: int | None = None
        self._line_id = ""
        self._line_s = 0.0
        self._notifications = 0
        # Whom to wake if the next claim, or the current one, leaves jobs behind.
        self._wake_after_next: Whom | None = None
        self._wake_after_current: Whom | None = None
        # The notifications that were left to others, with the time at which to stand in.
        self._skipped: dict[str, float] = {}
        self._stand_in: asyncio.TimerHandle | None = None
        self._is_standing_in = False
        self._checks: str | None = None  # the last notification before the claim of a stand-in
        self._turn: str | None = None  # the last notification, if it was this worker's turn
        self._call_off: asyncio.TimerHandle | None = None
        self._is_away = False
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def has_company(self) -> bool:
        """True if this worker and at least one other are in the line."""
        return len(self.line) > 1 and self._pid in self.line

    def listen(self, listener: Listener | None) -> None:
        """Set the working listener, or None. The place in the line is lost with the old one."""
        self.line = []
        self._pid = None
        super().listen(listener)

    def announced(self) -> None:
        """Handle the notification of a new job."""
        self._notifications += 1
        self._forget_turn()
        if self._pid is None or not self.has_company:
            self.notify()
        elif position := self.line.index(self._pid):
            later_s = (STAND_IN_MAX_S - STAND_IN_MIN_S) * (position - 1) / (len(self.line) - 1)
            self._skipped[self._last_notification] = monotonic() + STAND_IN_MIN_S + later_s
            if len(self._skipped) == 1:
                self._plan_stand_in()
        else:
            self._turn = self._last_notification
            self._take_turn("next")
        self.line = self.line[1:] + self.line[:1]

    def receive(self, message: Mapping[str, Any]) -> None:
        """Handle a message of a worker of this queue. The sender receives it too."""
        match message:
            case {"line": list(line), "id": str(line_id)}:
                self.line = [pid for pid in line if isinstance(pid, int)]
                self._line_id = line_id
                self._line_s = monotonic()
                self._notifications = 0
            case {"checked": str(last)} if last in self._skipped:
                checked = list(self._skipped).index(last) + 1
                self._skipped = dict(list(self._skipped.items())[checked:])
                self._plan_stand_in()
        match message.get("wake"):
            case "all":
                self.notify()
            case "next" if self.line[:1] == [self._pid]:
                self._take_turn("all")

    def begin(self) -> bool:
        """Begin a claim, which covers all notifications so far."""
        self._is_away = False
        self._wake_after_current = self._wake_after_current or self._wake_after_next
        self._wake_after_next = None
        if self._is_standing_in:
            self._wake_after_current = "all"
            self._checks = self._last_notification
        self._is_standing_in = False
        self._skipped.clear()
        self._plan_stand_in()
        return super().begin()

    async def claimed(self, claimed: Claimed, runtime_id: UUID, *, backlog: bool) -> None:
        """Tell the other workers what they need to know about a claim.

        Call it before the handlers start, because they may block the event loop.
        """
        if not backlog and (claimed.more or claimed.locked):
            return  # this worker tries again
        whom = self._wake_after_current
        checks = self._checks
        self._wake_after_current = self._checks = None
        if backlog or claimed.throttle is not None:
            if whom is not None and any(pid != self._pid for pid in self.line):
                # One job that fills the last free slot is no sign of a burst.
                is_single = len(claimed.jobs) == 1 and claimed.throttle is None
                await self._send({"wake": whom if is_single else "all"})
        elif checks is not None and len(self.line) > 2:
            await self._send({"checked": checks}, runtime_id)
        elif self._wake_after_next is None:  # otherwise, the turn came during this claim
            self._plan_call_off(runtime_id)
        is_old = self.has_company and monotonic() - self._line_s > LINE_MAX_S
        if self._is_left_out or (claimed.jobs and is_old):
            await self._send_line()

    def step_away(self) -> None:
        """Pass on the turns that come before the next claim begins, which may take long."""
        self._is_away = True
        if (self._wake_after_next or self._wake_after_current) and self.has_company:
            self._spawn(self._leave())

    def close(self) -> None:
        """Leave the line, because this worker claims no more jobs."""
        self._forget_turn()
        self._wake_after_next = "next"
        self.step_away()

    @property
    def _last_notification(self) -> str:
        """The name that all workers have for the latest notification."""
        return f"{self._line_id}/{self._notifications}"

    @property
    def _is_left_out(self) -> bool:
        """True if two workers have sent the line at once, and the outdated one arrived last."""
        has_room = bool(self._line_id) and len(self.line) < LINE_MAX_WORKERS
        return self.idle and has_room and self._pid not in self.line

    def _take_turn(self, whom: Whom) -> None:
        self._wake_after_next = "all" if self._wake_after_next else whom
        self.notify()
        if self._is_away:
            self.step_away()

    def _plan_stand_in(self) -> None:
        if self._stand_in is not None:
            self._stand_in.cancel()
            self._stand_in = None
        if self._skipped:
            wait_s = next(iter(self._skipped.values())) - monotonic()
            self._stand_in = asyncio.get_running_loop().call_later(wait_s, self._begin_stand_in)

    def _begin_stand_in(self) -> None:
        self._skipped.clear()
        self._is_standing_in = True
        self.notify()

    def _plan_call_off(self, runtime_id: UUID) -> None:
        if self._turn is not None and self._call_off is None:
            message = {"checked": self._turn}
            self._call_off = asyncio.get_running_loop().call_later(
                STAND_IN_MIN_S / 2, lambda: self._spawn(self._send(message, runtime_id))
            )

    def _forget_turn(self) -> None:
        if self._call_off is not None:
            self._call_off.cancel()
        self._turn = None
        self._call_off = None

    def _spawn(self, sending: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(sending)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _leave(self) -> None:
        if self._is_away and (self._wake_after_next or self._wake_after_current):
            self._wake_after_next = self._wake_after_current = None
            await (self._mark(idle=False) if self.idle else self._send_line("next"))

    async def _mark(self, *, idle: bool) -> bool:
        if not await super()._mark(idle=idle):
            return False
        if idle and (self._pid not in self.line or self.has_company):
            await self._send_line()
        elif not idle and self.has_company:
            await self._send_line("next")  # for the turns that come until the new line arrives
        return True

    async def _send_line(self, wake: Whom | None = None) -> None:
        sent = await self._ask(
            "awa.announce_line", queue=self.name, limit=LINE_MAX_WORKERS, wake=wake
        )
        if sent is not None:
            (self._pid,) = sent.values()

    async def _send(self, message: dict[str, str], runtime_id: UUID | None = None) -> None:
        await self._ask(
            "awa.notify_line", queue=self.name, message=Jsonb(message), runtime=runtime_id
        )
