"""Stage a night in which nobody is awake, for `awa dev --night` and for its test.

Producers enqueue jobs throughout. A job kills its worker, one of three hosts is down, two tenants
flood a queue, and the leader is killed twice. Each incident lasts until its notice has arrived, so
the night takes as long as the machine needs. Nothing here helps Awa to recover.
"""

import asyncio
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from time import monotonic
from typing import Any, Final

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.demo.processes import Children
from awa.core.db import run
from awa.core.db.run import Row
from awa.core.errors import AwaError

HOSTS_VARIABLE: Final = "AWA_DEMO_HOSTS"
HOSTS: Final = ("crm", "billing", "mail")
BROKEN_HOST: Final = "billing"
QUIET_TENANTS: Final = ("ada", "bob", "cyd")
NOISY_TENANTS: Final = ("acme", "globex")
POISON: Final = "huge.png"
QUEUES: Final = {"webhooks": 6, "images": 3, "sync": 5}
MAX_ATTEMPTS: Final = 3
TICK_S: Final = 0.5
WEBHOOKS_PER_TICK: Final = 4
# A flooding tenant keeps this many jobs waiting, which is ten seconds of work.
FLOOD_JOBS: Final = 200
SCENE_MAX_S: Final = 240.0
# The next leader takes over sooner than by default, so that nobody has to watch an idle screen.
LEASE_TTL_S: Final = 6


class Night:
    """The incidents, the hosts, and the receiver of the notices. `report` gets each event."""

    def __init__(
        self, client: AsyncClient, children: Children, report: Callable[[Row], None]
    ) -> None:
        self.notices: list[Row] = []
        self.enqueued: Counter[str] = Counter()
        self.deliveries_in_outage: Counter[str] = Counter()
        self._client = client
        self._children = children
        self._report = report
        self._is_down = False
        self._flooder: str | None = None
        self._environment: dict[str, str] = {}

    @asynccontextmanager
    async def staged(self, console_url: str | None = None) -> AsyncIterator[None]:
        """Run the hosts and the receiver during the block."""
        server = await asyncio.start_server(self._respond, "127.0.0.1", 0)
        address = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        self._environment = {
            HOSTS_VARIABLE: address,
            "AWA_NOTIFY_URLS": f"{address}/notices",
            "AWA_OPERATION_WEBHOOK_URL": "",  # the user's own receivers get nothing
            "AWA_CONSOLE_URL": console_url or "",
            "AWA_LEASE_TTL_S": str(LEASE_TTL_S),
            "no_proxy": "127.0.0.1",
        }
        with closing(server):
            yield

    async def play(self) -> None:
        """Play the night until every job has ended. The processes keep running afterwards."""
        await self._evening()
        morning = asyncio.Event()
        scenes = [
            asyncio.create_task(part) for part in (self._produce(morning), self._scenes(morning))
        ]
        try:
            await asyncio.gather(*scenes)
        finally:
            for task in scenes:
                task.cancel()

        async def has_drained() -> bool:
            return not await self._open_jobs(None)

        await self._until("all jobs to end", has_drained)

    async def _evening(self) -> None:
        self._say("Evening. A worker starts, with a circuit breaker and a fair rule in its code.")
        queues = [f"--queue={name}={slots}" for name, slots in QUEUES.items()]
        module = "awa.apps.demo.night_worker:client"
        work = ("worker", "run", module, "--roles=worker", *queues)
        self._children.start("worker", *work, **self._environment)
        self._start_leader()

        async def has_rules() -> bool:
            return len(await self._client.list_rules()) == 2

        await self._until("the rules of the worker", has_rules)

    async def _scenes(self, morning: asyncio.Event) -> None:
        first, second = NOISY_TENANTS
        self._say(f"The host {BROKEN_HOST} goes down, and the tenant {first} floods a queue.")
        self._is_down = True
        self._flooder = first
        await self._notice("began", "breaker_open", BROKEN_HOST)
        await self._notice("began", "flood", first)
        await self._kill_leader()
        self._say(f"Somebody uploads {POISON}, which kills every worker that opens it.")
        await self._enqueue("resize_image", "images", [{"name": POISON}], max_attempts=25)
        await self._notice("began", "culprit")
        self._say(f"The tenant {first} calms down, and {second} begins a flood.")
        self._flooder = second
        await self._notice("began", "flood", second)
        await self._kill_leader()
        self._say(f"The host {BROKEN_HOST} is back, and {second} calms down.")
        self._is_down = False
        self._flooder = None
        await self._notice("ended", "breaker_open", BROKEN_HOST)
        for tenant in NOISY_TENANTS:
            await self._notice("ended", "flood", tenant)
        morning.set()

    async def _produce(self, morning: asyncio.Event) -> None:
        while not morning.is_set():
            calls = [{"host": host} for host in HOSTS] * WEBHOOKS_PER_TICK
            await self._enqueue("deliver_webhook", "webhooks", calls)
            await self._enqueue("resize_image", "images", [{"name": "cat.png"}] * 2)
            jobs = dict.fromkeys(QUIET_TENANTS, 1)
            if tenant := self._flooder:
                jobs[tenant] = FLOOD_JOBS - await self._open_jobs(f"tenant:{tenant}")
            for tenant, number in jobs.items():
                await self._enqueue(
                    "sync_account", "sync", [{}] * number, tags=[f"tenant:{tenant}"]
                )
            await asyncio.sleep(TICK_S)

    async def _enqueue(self, kind: str, queue: str, jobs: list[Any], **options: Any) -> None:
        options = {"max_attempts": MAX_ATTEMPTS} | options
        await self._client.insert_many(jobs, kind=kind, queue=queue, **options)
        self.enqueued[kind] += len(jobs)

    async def _open_jobs(self, tag: str | None) -> int:
        async with self._client.connection() as conn:
            return int(await run.value(conn, "demo/open_jobs", {"tag": tag}))

    def _start_leader(self) -> None:
        self._children.start("leader", "maintenance", "run", **self._environment)

    async def _kill_leader(self) -> None:
        """Kill the leader while no notice is on its way, because that one would be sent again."""

        async def kill() -> bool:
            async with self._client.connection() as conn, conn.transaction():
                await run.script(conn, "demo/lock_notices")
                if is_calm := await run.value(conn, "demo/has_no_notices"):
                    self._children.kill("leader")
            return bool(is_calm)

        await self._until("the notices to be delivered", kill)
        self._say("The maintenance leader is killed, and another one starts.")
        self._start_leader()

    async def _notice(self, event: str, code: str, value: str = "") -> None:
        async def has_arrived() -> bool:
            return any(
                (notice["event"], notice["finding"]["code"]) == (f"finding.{event}", code)
                and notice["finding"]["title"].endswith(value)
                for notice in self.notices
            )

        await self._until(f"the notice finding.{event} about {code} {value}".rstrip(), has_arrived)

    async def _until(self, description: str, condition: Callable[[], Awaitable[bool]]) -> None:
        until_s = monotonic() + SCENE_MAX_S
        while not await condition():
            self._children.check()
            if monotonic() > until_s:
                raise AwaError(f"timed out after {SCENE_MAX_S:g} s while waiting for {description}")
            await asyncio.sleep(TICK_S)

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Play the three hosts, and receive the notices."""
        # A process may be killed in the middle of its request.
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode(errors="replace")
            if not (request := re.match(r"POST /(\w+) .*Content-Length: (\d+)", head, re.S)):
                return
            name = request[1]
            body = await reader.readexactly(int(request[2]))
            if name == "notices":
                self.notices.append(orjson.loads(body))
                self._report(self.notices[-1])
            elif self._is_down:
                self.deliveries_in_outage[name] += 1
            status = 503 if self._is_down and name == BROKEN_HOST else 204
            writer.write(b"HTTP/1.0 %d Staged\r\n\r\n" % status)

    def _say(self, text: str) -> None:
        self._report({"event": "scene", "text": text})
