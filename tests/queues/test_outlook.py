"""In each situation, every interface says about a wait what the handlers then do.

The only slot of the queue `mail` is taken by a job that waits for the test. Behind it are the jobs
`bulk`, which the situation concerns, some `plain` jobs, and the job that is asked about.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import pytest

import awa as library
from awa.core.db import run as statements
from awa.core.units.estimates import roughly
from awa.monitoring.diagnosing import diagnosis
from awa.queues import outlook
from awa.rules.defining.definitions import DEFINITIONS
from tests.batch.kit import submit
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World
from tests.fixtures.pages import Visitor
from tests.fixtures.statistics import record_minute
from tests.fixtures.waiting import eventually
from tests.rules import kit

MAIL = "/api/queues/mail"
BULK = 20
PLAIN = 3
ALL = BULK + PLAIN
STARTS_PER_S = 0.1


@dataclass
class Stage:
    """A worker whose handlers log their starts, and the means to change its situation."""

    client: library.AsyncClient
    world: World
    log: list[str] = field(default_factory=list)
    may_end: asyncio.Event = field(default_factory=asyncio.Event)

    def know(self, *kinds: str) -> None:
        async def handle() -> None:
            self.log.append(library.current_job().kind)
            await self.may_end.wait()

        for kind in kinds:
            self.client.task(kind=kind)(handle)

    async def start(self, queue: str, *, is_shared: bool) -> None:
        """Start the worker, and fill its slot with a job of this queue."""
        await self.world.enqueue(queue=queue, kind="first")
        if is_shared:
            await self.client.start(all_queues=True, all_queues_slots=1, roles=["worker"])
        else:
            await self.client.start([(queue, 1)], roles=["worker"])
        await eventually(lambda: self.log)

    async def restart(self) -> None:
        await self.client.shutdown()
        await self.client.start([("mail", 1)], roles=["worker"])

    async def rule(self, action: str, spec: dict[str, Any] | None = None) -> Any:
        return await kit.create(self.world, action, spec, kind="bulk")

    async def put_in_force(self, action: str, state: str) -> None:
        """Create a watched rule in the state in which the leader leaves it for the bulk jobs."""
        rule = await self.rule(action, {"per": "tag:tenant"})
        await self.world.conn.execute(
            "INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at, turn_at)"
            " VALUES (%s, awa.value_key('acme'), 'acme', %s, now() + '1 h', now())",
            [rule, state],
        )


Step = Callable[[Stage], Awaitable[Any]]


@dataclass(frozen=True)
class Situation:
    """The steps that set up a situation, and its expected outlook."""

    begin: Step | None = None
    passed: str | None = None  # why other jobs pass the bulk jobs
    ahead: int = PLAIN
    obstacle: str | None = None
    prepare: Step | None = None  # before the worker starts
    lift: Step | None = None  # no job starts without it
    is_shared: bool = False
    knows_bulk: bool = True
    first_queue: str = "mail"
    per_s: float = STARTS_PER_S  # 0 if there is no basis for an estimate
    delay: int = 0  # the starts of the past that a limit still counts

    def wait_s(self, more_jobs: int = 0) -> float:
        return (self.ahead + self.delay + more_jobs) / self.per_s


async def reach_limit(stage: Stage) -> None:
    await stage.rule("limit", {"rate_limit": 1, "rate_period_seconds": 3600})
    await stage.world.finish(await stage.world.claim(1, "mail"))
    await stage.world.conn.execute("SELECT awa.sweep_lane(awa.lane_for('mail', 2), 1, 1)")


async def hold_for_operation(stage: Stage) -> None:
    await submit(stage.world.conn, "cancel", {"kind": "bulk"}, {}, hold_jobs=True)


async def pause_release(stage: Stage) -> None:
    await stage.world.conn.execute("UPDATE awa.runtimes SET release = 'v2'")
    await stage.world.conn.execute(
        "INSERT INTO awa.releases (release, paused_at, paused_by) VALUES ('v2', now(), 'ada')"
    )


RULES = {
    "hold": Situation(lambda stage: stage.rule("hold"), "held"),
    "limit": Situation(reach_limit, "held"),
    "fair": Situation(lambda stage: stage.put_in_force("fair", "noisy"), "fair"),
    "breaker": Situation(lambda stage: stage.put_in_force("breaker", "open"), "held"),
    "move_queue": Situation(lambda stage: stage.rule("move_queue", {"queue": "far"}), "leaving"),
    "set_priority": Situation(lambda stage: stage.rule("set_priority", {"priority": 4})),
    "cancel": Situation(lambda stage: stage.rule("cancel"), "leaving"),
}
SITUATIONS = RULES | {
    "backlog": Situation(ahead=ALL),
    "limit that isn't reached": Situation(
        lambda stage: stage.rule("limit", {"max_running": 5, "per": "tag:tenant"}), ahead=ALL
    ),
    "rule that observes": Situation(
        lambda stage: stage.rule("limit", {"max_running": 1, "observe": True}), ahead=ALL
    ),
    "operation": Situation(hold_for_operation, "held"),
    "no worker": Situation(
        ahead=ALL, obstacle="no_worker", lift=Stage.restart, first_queue="other", per_s=0
    ),
    "pause": Situation(
        lambda stage: stage.client.pause_queue("mail"),
        ahead=ALL,
        obstacle="paused",
        lift=lambda stage: stage.client.resume_queue("mail"),
        per_s=0,
    ),
    "paused release": Situation(
        pause_release, ahead=ALL, obstacle="paused_release", lift=Stage.restart, per_s=0
    ),
    "max_running": Situation(
        lambda stage: stage.client.set_queue_limits("mail", max_running=1),
        ahead=ALL,
        obstacle="max_running",
    ),
    "rate limit": Situation(
        prepare=lambda stage: stage.client.set_queue_limits(
            "mail", rate_limit=1, rate_period_seconds=600
        ),
        ahead=ALL,
        obstacle="rate",
        lift=lambda stage: stage.client.set_queue_limits("mail", rate_limit=None),
        per_s=1 / 600,
        delay=1,
    ),
    "unknown kind": Situation(passed="unknown_kind", knows_bulk=False),
    "unknown kind among all queues": Situation(
        passed="unknown_kind", knows_bulk=False, is_shared=True
    ),
    "shared slots": Situation(
        ahead=ALL, obstacle="shared_slots", is_shared=True, first_queue="exports", per_s=0
    ),
}
# What the console and `awa job show` say about each obstacle.
OBSTACLE_WORDS = {
    "no_worker": ("No worker serves this queue", "No worker serves"),
    "paused": ("Paused", "is paused"),
    "paused_release": ("release of all its workers is paused", "release is paused"),
    "max_running": ("The limit is reached", "limit of running jobs"),
    "rate": ("The limit is reached", "rate limit"),
    "shared_slots": ("In use by: exports", "in use by exports"),
}


@pytest.fixture
async def stage(client: library.AsyncClient, world: World) -> AsyncIterator[Stage]:
    stage = Stage(client, world)
    yield stage
    stage.may_end.set()


def test_each_action_of_a_rule_has_a_situation() -> None:
    assert RULES.keys() == DEFINITIONS.keys()


@pytest.mark.parametrize(
    ("name", "is_swept"),
    [(name, False) for name in SITUATIONS]
    + [pytest.param(name, True, marks=pytest.mark.long) for name in RULES],
)
async def test_every_interface_says_what_the_handlers_then_do(
    stage: Stage, console: Visitor, awa: Awa, name: str, is_swept: bool
) -> None:
    situation = SITUATIONS[name]
    world = stage.world
    stage.know("first", "plain", "asked", *(["bulk"] if situation.knows_bulk else []))
    if situation.prepare:
        await situation.prepare(stage)
    await stage.start(situation.first_queue, is_shared=situation.is_shared)
    await world.enqueue(BULK, "mail", kind="bulk", tags=["tenant:acme"])
    await world.enqueue(PLAIN, "mail", kind="plain")
    (job_id,) = await world.enqueue(1, "mail", kind="asked")
    if situation.begin:
        await situation.begin(stage)
    if is_swept:
        await world.conn.execute("SELECT awa.sweep_lane(awa.lane_for('mail', 2), 1, 1000)")
    await record_minute(world, "mail", round(STARTS_PER_S * 60))

    async def run(*words: str) -> Any:
        return await asyncio.to_thread(awa, *words)

    await check_data(situation, run, console, job_id, is_swept=is_swept)
    await check_sentences(situation, run, console, job_id)
    await check_doctor(situation, run)

    await world.conn.execute("UPDATE awa.rule_values SET turn_at = now()")  # nobody starves yet
    stage.may_end.set()
    if situation.lift:
        await eventually(lambda: has_ended(world, "first"))
        assert stage.log == ["first"]
        await situation.lift(stage)
    await eventually(lambda: "asked" in stage.log)
    assert stage.log.index("asked") - 1 == situation.ahead


async def has_ended(world: World, kind: str) -> bool:
    query = "SELECT bool_and(state = 'completed') FROM awa.jobs WHERE kind = %s"
    return (await world.fetch(query, kind))[0]


def plain(value: Any) -> Any:
    """Return a value with numbers instead of counts."""
    if not isinstance(value, dict):
        return value
    return value["jobs"] if "bound" in value else {key: plain(one) for key, one in value.items()}


async def check_data(
    situation: Situation, run: Any, console: Visitor, job_id: int, *, is_swept: bool
) -> None:
    async def mail_in(path: str, key: str) -> dict[str, Any]:
        rows = (await console.client.get(path)).json()[key]
        return next(row for row in rows if row["queue"] == "mail")

    wait = (await run("--json", "job", "show", str(job_id))).document["whereabouts"]["wait"]
    status = (await run("--json", "status")).document
    queues = [
        wait["queue"],
        (await run("--json", "queue", "stats", "mail")).document,
        next(row for row in status["backlog"] if row["queue"] == "mail"),
        (await console.client.get(MAIL)).json(),
        await mail_in("/api/queues", "items"),
        await mail_in("/api/stats", "backlog"),
    ]
    times = {name for name, value in queues[0].items() if name.endswith("_in_s") and value}
    fields = outlook.Outlook.__annotations__.keys() - {"runnable_age_s", "passed_kinds"}
    queue, *others = [{name: plain(row[name]) for name in fields} for row in queues]
    for other in others:
        assert other == queue | {name: pytest.approx(queue[name], rel=0.01) for name in times}
    has_left = is_swept and situation.passed == "leaving"
    assert list(queue["passed"]) == (
        [situation.passed] if situation.passed and not has_left else []
    )
    assert queue["obstacle"] == situation.obstacle
    assert queue["free_slots"] == 0
    assert (wait["ahead"]["jobs"], queue["ahead"]) == (situation.ahead, situation.ahead + 1)
    if situation.per_s:
        assert wait["starts_in_s"] == pytest.approx(situation.wait_s(), rel=0.01)
    else:
        assert {wait["starts_in_s"], queue["starts_in_s"], queue["empty_in_s"]} == {None}


async def check_sentences(situation: Situation, run: Any, console: Visitor, job_id: int) -> None:
    async def command(*words: str) -> str:
        return " ".join((await run(*words)).out.split())

    job_page = await console.get(f"/jobs/{job_id}")
    queue_page = await console.get("/queues/mail")
    job_show = await command("job", "show", str(job_id))
    stats = await command("queue", "stats", "mail")
    assert job_page.says(f"{situation.ahead} jobs ahead")
    if situation.per_s:
        of_job = f"starts in {roughly(situation.wait_s())}"
        of_new_job = f"starts in {roughly(situation.wait_s(1))}"
        assert job_page.says(of_job)
        assert f"Jobs ahead of it: {situation.ahead}. At the current rate, it {of_job}" in job_show
        assert queue_page.says(of_new_job)
        assert of_new_job in stats
    pages = [job_page, queue_page, await console.get("/queues"), await console.get("/")]
    texts = [*(page.one("main").text for page in pages), job_show, stats, await command("status")]
    has_estimate = [bool(re.search("(?i)(starts|empty) (in|by) ", text)) for text in texts]
    assert has_estimate == [bool(situation.per_s)] * len(texts)
    if situation.obstacle:
        in_console, in_terminal = OBSTACLE_WORDS[situation.obstacle]
        assert job_page.says(in_console)
        assert queue_page.says(in_console)
        assert in_terminal in job_show
    if not situation.knows_bulk:
        assert queue_page.says("No worker knows the kind bulk")
        assert "Unknown kinds: bulk" in stats


async def check_doctor(situation: Situation, run: Any) -> None:
    findings = (await run("--json", "doctor")).document["findings"]
    about_mail = {found["code"]: found for found in findings if "mail" in found["queues"]}
    expected = {"no_worker": ["unserved_queue"], "paused": ["paused_backlog"]}
    if not situation.knows_bulk:
        assert about_mail.pop("unknown_kind")["kind"] == "bulk"
    about_mail.pop("release_paused", None)
    assert list(about_mail) == expected.get(situation.obstacle, [])
    assert not any("keeping up" in found["title"] for found in findings)


async def mail(console: Visitor) -> dict[str, Any]:
    return {key: plain(one) for key, one in (await console.client.get(MAIL)).json().items()}


@pytest.mark.parametrize(
    ("max_workers", "free", "shared_with"), [(None, 4, {}), (8, 4, {}), (5, 1, {"sms": 4})]
)
async def test_named_queues_share_the_max_workers_of_their_worker(
    world: World, console: Visitor, max_workers: int | None, free: int, shared_with: dict
) -> None:
    await world.conn.execute(
        """UPDATE awa.runtimes SET queues = '{"mail": 4, "sms": 4}', max_workers = %s""",
        [max_workers],
    )
    await world.enqueue(4, "sms")
    await world.claim(4, "sms")
    await world.enqueue(1, "mail")
    queue = await mail(console)
    assert (queue["slots"], queue["free_slots"], queue["shared_with"]) == (4, free, shared_with)


async def test_starts_are_no_basis_while_none_of_the_jobs_in_the_slots_ends(
    world: World, console: Visitor
) -> None:
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"mail": 2}'""")
    await world.enqueue(10, "mail")
    await world.claim(2, "mail")
    await record_minute(world, "mail", 2)
    assert (await mail(console))["starts_in_s"] == pytest.approx(240, rel=0.02)
    await world.conn.execute("UPDATE awa.activity SET completed = 0")
    queue = await mail(console)
    assert (queue["obstacle"], queue["starts_in_s"], queue["empty_in_s"]) == ("busy", None, None)
    assert (await console.get("/queues/mail")).says("All slots are busy")


async def test_import_path_is_unknown_only_after_a_worker_has_returned_it(
    world: World, console: Visitor
) -> None:
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"mail": 2}', kinds = '{}'""")
    await world.enqueue(1, "mail", kind="shop.tasks.send")
    assert (await mail(console))["passed"] == {}
    await world.return_unknown("mail")
    await world.enqueue(2, "mail", kind="shop.tasks.send")
    assert (await mail(console))["passed"] == {"unknown_kind": 2}


async def test_doctor_names_the_kinds_that_are_left_in_a_queue(
    world: World, console: Visitor
) -> None:
    await world.conn.execute("UPDATE awa.runtimes SET all_queues_slots = 2, kinds = '{send}'")
    await world.enqueue(2, "mail", kind="removed")
    (finding,) = [one for one in await diagnosis.examine(world.conn) if one.queues]
    assert (finding.code, "removed" in finding.detail) == ("unserved_queue", True)
    assert (await console.get("/queues/mail")).says("No worker knows the kind removed")


async def test_held_jobs_in_their_lane_do_not_make_a_queue_late(world: World) -> None:
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"mail": 2}'""")
    await world.enqueue(5, "mail", kind="bulk")
    await kit.later(world, 3_600)
    assert "long_wait" in {one.code for one in await diagnosis.examine(world.conn)}
    await kit.create(world, "hold", kind="bulk")
    assert "long_wait" not in {one.code for one in await diagnosis.examine(world.conn)}


async def test_doctor_gives_no_all_clear_beside_a_flood(world: World) -> None:
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"mail": 2}'""")
    await world.enqueue(200, "mail", **kit.tenant("acme"))
    await world.enqueue(2, "mail", **kit.tenant("globex"))
    await kit.later(world, 40)
    await record_minute(world, "mail", 6_000)
    codes = {one.code for one in await diagnosis.examine(world.conn)}
    assert codes & {"dominating_tag", "queues"} == {"dominating_tag"}


@pytest.mark.parametrize(
    ("seconds", "words"),
    [(0.2, "under 1 s"), (1, "about 1 s"), (59.7, "about 1 min"), (110, "about 2 min")],
)
def test_estimate_is_rounded_to_the_nearest_unit(seconds: float, words: str) -> None:
    assert roughly(seconds) == words


async def test_worker_publishes_the_slots_that_its_queues_share(
    stage: Stage, console: Visitor
) -> None:
    stage.know("first")
    await stage.world.enqueue(queue="sms", kind="first")
    await stage.client.start([("mail", 1), ("sms", 1)], max_workers=1, roles=["worker"])
    await eventually(lambda: stage.log)
    await stage.world.enqueue(queue="mail", kind="first")
    queue = await mail(console)
    assert (queue["obstacle"], queue["shared_with"]) == ("shared_slots", {"sms": 1})


@pytest.mark.lanes
async def test_turns_of_a_flood_are_no_arrivals(stage: Stage) -> None:
    world = stage.world
    await world.enqueue(5, "mail", kind="bulk", tags=["tenant:acme"])
    await stage.put_in_force("fair", "noisy")
    assert len(await kit.take(world, 2, "mail")) == 2
    params = {"after_position": 0, "upto_position": 10**9, "seen": None, "recent": 0}
    (row,) = await statements.rows(world.conn, "observing/activity_arrived", params)
    assert row["jobs"] == 5
