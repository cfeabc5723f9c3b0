"""Press every button that a page offers, in each state of its job, rule or operation.

Each press gets a new subject, whose page has just been loaded, so nothing may be refused. A button
that leads to a preview or a question is followed to the button that confirms it.
"""

import re
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import count
from typing import Any
from urllib.parse import urlencode, urlsplit

import pytest

import awa
from awa.batch.kinds import KINDS, Kind
from awa.batch.operation import OperationState
from awa.batch.pages.next_steps import form_fields
from awa.batch.report.follow_ups import FollowUp
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.query.filter import JobFilter
from awa.core.states import JobState
from awa.rules.defining.actions import ACTIONS, holds_jobs
from awa.testing import drain
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.http.errors import all_routes
from tests.batch.kit import LATER, new_runner, run_to_end
from tests.fixtures.api import local_app
from tests.fixtures.engine import World
from tests.fixtures.pages import ORIGIN, Visitor
from tests.fixtures.reading import Element, Page
from tests.rules import kit as rules

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(600)]

STEPS_MAX = 50
PAGES_MAX_DEPTH = 4
ERROR = {"error": "no card"}
EXPIRE = "UPDATE awa.rules SET expires_at = now() - interval '1 s' WHERE id = %s"
# What an operator would type into the fields that a form requires.
TYPED = {"queue": "other", "run_at": "2h", "expires_at": "2h"}
STATES_TO_PREVIEW = (JobState.AVAILABLE, JobState.FAILED, JobState.COMPLETED)
# These belong to the form above a preview, or need a fleet with an outage.
ELSEWHERE = {"/operations/new/check", "/operations/new/list", "/operations/{operation_id}/missing"}


@dataclass(frozen=True)
class Button:
    """An enabled button of a form, or a link that looks like one."""

    page: Page
    element: Element
    form: Element | None = None

    @property
    def address(self) -> str:
        return self.form.attributes["action"] if self.form else self.element.attributes["href"]

    @property
    def method(self) -> str:
        return self.form.attributes.get("method", "get").upper() if self.form else "GET"

    async def press(self, console: Visitor) -> Page:
        headers = {"Origin": ORIGIN, "Referer": str(self.page.response.url)}
        sent = {"data" if self.method == "POST" else "params": dict(self._fields()) or None}
        response = await console.client.request(self.method, self.address, headers=headers, **sent)
        return Page(response)

    def _fields(self) -> Iterator[tuple[str, str]]:
        for control in self.form.all() if self.form else ():
            attributes = control.attributes
            name = attributes.get("name")
            is_required = "required" in attributes
            if not name or "form" in attributes:
                continue
            if control.name == "select":
                options = list(control.all("option"))
                chosen = [one for one in options if "selected" in one.attributes] or options[-1:]
                yield name, chosen[0].attributes.get("value", chosen[0].text)
            elif attributes.get("type") in ("checkbox", "radio"):
                if is_required or "checked" in attributes:
                    yield name, attributes["value"]
            elif control.name != "button" or control is self.element:
                value = attributes.get("value", "")
                yield name, value or (TYPED[name] if is_required else "")


def buttons(page: Page) -> dict[str, Button]:
    """Return the buttons of a page by their labels, in which numbers and IDs don't count."""
    main = page.one("main")
    main = next(main.all(id="check"), main)  # of a preview, not the form that asks for another
    found = [
        Button(page, link) for link in main.all("a", class_="button") if "href" in link.attributes
    ]
    found += [
        Button(page, button, form)
        for form in main.all("form")
        for button in form.all("button")
        if button.attributes.get("type", "submit") == "submit"
    ]
    return {re.sub(r"\w*\d\w*", "N", button.element.text): button for button in found}


@dataclass
class Stage:
    """Puts new jobs, rules and operations into a state. Each gets a queue of its own."""

    console: Visitor
    client: awa.AsyncClient
    world: World
    runner: Runner
    routes: list[PageRoute]
    pressed: set[str] = field(default_factory=set)
    numbers: Iterator[int] = field(default_factory=count)

    def queue(self) -> str:
        return f"q{next(self.numbers)}"

    async def press_all(self, name: str, new_page: Callable[[], Awaitable[str]]) -> list[str]:
        """Press each button on a page of its own, and return the refusals."""
        page = await self.console.follow(await new_page())
        refusals = []
        is_changed = False
        for label in list(buttons(page)):
            if is_changed:
                page = await self.console.follow(await new_page())
            is_changed, refusal = await self._press(buttons(page)[label])
            if refusal:
                refusals.append(f"{name}, “{label}”: {refusal}")
        return refusals

    async def _press(self, button: Button) -> tuple[bool, str | None]:
        """Return whether something was posted, and the refusal if there is one."""
        has_posted = False
        for _ in range(PAGES_MAX_DEPTH):
            page = await button.press(self.console)
            status = page.response.status_code
            if button.method == "POST":
                has_posted = True
                path = urlsplit(button.address).path
                posts = (route for route in self.routes if "POST" in route.methods)
                self.pressed.add(next(one.path for one in posts if one.path_regex.match(path)))
            if status == 303:
                page = await self.console.follow(page.location)
            if status == 200 and "attachment" in page.response.headers.get(
                "content-disposition", ""
            ):
                return has_posted, None
            main = page.one("main")
            if status >= 400:
                alerts = [alert.text for alert in main.all(role="alert")]
                return has_posted, f"{status} {alerts or main.text[:300]}"
            if refusal := re.search(r"This operation can't be (undone|continued).*", main.text):
                return has_posted, refusal[0][:300]
            is_question = list(main.all(id="check")) or (button.method, status) == ("POST", 200)
            confirming = [one for one in buttons(page).values() if one.method == "POST"]
            if not (is_question and confirming):
                return has_posted, None
            button = confirming[-1]
        return has_posted, "it only leads to further questions"

    async def job(self, state: JobState, *, is_letter: bool = False, **options: Any) -> str:
        world, queue = self.world, self.queue()
        if is_letter:
            await self.client.set_dlq(queue, True)
        if state is JobState.SCHEDULED:
            options["run_at"] = await world.now(later_s=3_600)
        job_id = (await self.client.insert({}, kind="k", queue=queue, **options)).id
        if state is JobState.CANCELLED:
            await self.client.cancel(job_id)
        elif state not in (JobState.AVAILABLE, JobState.SCHEDULED):
            (job,) = await world.claim(queue=queue)
            if state is JobState.WAITING_EXTERNAL:
                await world.wait(job, await world.register(job))
            elif state is JobState.COMPLETED:
                await world.finish([job])
            elif state is not JobState.RUNNING:
                outcome = "retried" if state is JobState.RETRYABLE else "failed"
                await world.finish([job], outcome, error=ERROR, delay_s=3_600)
        assert (await world.job(job_id))["state"] == state
        return f"/jobs/{job_id}"

    async def held_job(self) -> str:
        path = await self.job(JobState.AVAILABLE, tags=[tag := self.queue()])
        await rules.create(self.world, "hold", tag=tag)
        await rules.serve(self.world)
        return path

    async def with_twin(self, state: JobState, options: Callable[[str], dict[str, Any]]) -> str:
        """Return the page of a job whose key a later job has too."""
        shared = options(self.queue())
        path = await self.job(state, **shared)
        await self.client.insert({}, kind="k", queue="twins", **shared)
        return path

    async def workflow(self, step: str, then: str = "", *, shows_child: bool = False) -> str:
        queue = self.queue()
        await self.client.set_dlq(queue, then == "with dead letters")
        job = await self.order.options(queue=queue).enqueue(step, queue)
        await drain(self.client, queue)
        if then == "signalled":
            await self.client.signal(job, "other")
        elif then == "cancelled":
            await self.client.cancel(job)
            await drain(self.client, queue)
        (newest,) = await self.world.fetch("SELECT max(id) FROM awa.jobs")
        return f"/jobs/{newest if shows_child else job.id}"

    @cached_property
    def order(self) -> Any:
        @self.client.task
        async def charge() -> None:
            raise awa.TerminalError("no card")

        @self.client.workflow
        async def order(step: str, queue: str) -> None:
            if step == "signal":
                await awa.receive("paid")
            elif step == "timer":
                await awa.sleep(3_600)
            else:
                await charge.options(queue=queue if step == "failure" else "unserved").run()

        return order

    async def rule(self, action: str, state: str) -> str:
        world, queue = self.world, self.queue()
        await world.enqueue(3, queue=queue)
        rule = await rules.create(world, action, RULE_SPECS[action], queue=queue)
        await rules.serve(world)
        if state == "expired":
            async with world.conn.transaction():
                await world.conn.execute("SET LOCAL session_replication_role = replica")
                await world.conn.execute(EXPIRE, [rule])
        elif state != "active":
            await rules.end(world, rule, spread_seconds=3_600 if state == "spreading" else None)
        if state == "undone":
            await self.client.undo_batch_operation(rule)
            await run_to_end(self.runner)
        return f"/rules/{rule}"

    async def operation(self, state: OperationState, kind: str = "cancel", **options: Any) -> str:
        conn, queue = self.world.conn, self.queue()
        await self._stop_others()
        await self.world.enqueue(3, queue=queue)
        options |= {"max_rows_per_second": 1} if state is not OperationState.COMPLETED else {}
        spec = OPERATION_SPECS[kind]
        submitted = await submit(conn, kind, {"queue": queue}, spec, actor="ada", **options)
        operation_id = submitted["id"]
        if state is OperationState.SCANNING:
            await self._set_state(operation_id, state)
        elif state is not OperationState.PENDING:
            await self._run_until_changed(operation_id)
        if state is OperationState.PAUSED:
            await self.client.pause_batch_operation(operation_id)
        elif state in (OperationState.CANCELLING, OperationState.CANCELLED):
            await self.client.cancel_batch_operation(operation_id)
        elif state is OperationState.FAILED:
            await self._set_state(operation_id, state)
        if state in (OperationState.CANCELLED, OperationState.COMPLETED):
            await run_to_end(self.runner)
        assert (await self.client.get_batch_operation(operation_id))["state"] == state
        return f"/operations/{operation_id}"

    async def followed(self, step: str, *, shows_first: bool) -> str:
        """Return the page of a stopped operation, or of its ended undo or continuation."""
        first = await self.operation(OperationState.CANCELLED, "edit_args")
        follow = getattr(self.client, f"{step}_batch_operation")
        second = await follow(first.rpartition("/")[2], max_rows_per_second=1_000)
        await run_to_end(self.runner)
        return first if shows_first else f"/operations/{second['id']}"

    async def operation_preview(self, kind: type[Kind]) -> str:
        state = next(state for state in STATES_TO_PREVIEW if state in kind.eligible)
        job = await self.job(state, is_letter=bool(kind.source.letters), tags=["acme"])
        follow_up = FollowUp(
            "", kind.name, JobFilter(ids=[int(job.rpartition("/")[2])]), kind.example()
        )
        return f"/operations/new?{urlencode(form_fields(follow_up))}"

    async def rule_preview(self, action: str) -> str:
        spec = {f"{action}.{name}": value for name, value in RULE_SPECS[action].items()}
        query = {"q": f"queue:{self.queue()}", "action": action, "limit.rate": "5/s", **spec}
        return f"/rules/new?{urlencode(query)}"

    async def _stop_others(self) -> None:
        """Stop the operations that earlier presses have left, so that the runner ignores them."""
        cursor = await self.world.conn.execute(
            "SELECT id FROM awa.batch_operations WHERE finalized_at IS NULL AND state <> 'cancelling'"
        )
        for (operation_id,) in await cursor.fetchall():
            await self.client.cancel_batch_operation(operation_id)

    async def _run_until_changed(self, operation_id: object) -> None:
        processed = "SELECT processed > 0 FROM awa.batch_operations WHERE id = %s"
        for _ in range(STEPS_MAX):
            await self.runner.step(now=await self.world.now() + LATER)
            if await self.world.fetch(processed, operation_id) == (True,):
                return
        raise AssertionError(f"operation {operation_id} changes no job")

    async def _set_state(self, operation_id: object, state: OperationState) -> None:
        """Store a state that the leader leaves within one step, or only reaches after a fault."""
        await self.world.conn.execute(
            "UPDATE awa.batch_operations SET state = %s, started_at = coalesce(started_at, now()),"
            " finalized_at = CASE WHEN %s THEN now() END WHERE id = %s",
            [state.value, state is OperationState.FAILED, operation_id],
        )


RULE_SPECS = {
    "hold": {},
    "limit": {"rate_limit": 1, "rate_period_seconds": 3_600},
    "fair": {"per": "tag:tenant"},
    "breaker": {},
    "cancel": {},
    "move_queue": {"queue": "other"},
    "set_priority": {"priority": 1},
}
OPERATION_SPECS = {"cancel": {}, "edit_args": {"set": {"n": 1}}}
TIES = {
    "unique": lambda key: {"unique_opts": {"key": key, "states": ["available", "scheduled"]}},
    "sequential": lambda key: {"concurrency_key": key, "sequential": True},
}
WORKFLOWS = (
    ("signal", ""),
    ("signal", "signalled"),
    ("timer", ""),
    ("child", ""),
    ("child", "cancelled"),
    ("failure", ""),
    ("failure", "with dead letters"),
)


def job_pages(stage: Stage) -> Iterator[tuple[str, Any]]:
    for state in JobState:
        yield f"{state} job", partial(stage.job, state)
    yield "dead letter", partial(stage.job, JobState.FAILED, is_letter=True)
    yield "held job", stage.held_job
    for tie, options in TIES.items():
        for state in (JobState.RETRYABLE, JobState.FAILED, JobState.CANCELLED):
            yield f"{state} job with a {tie} twin", partial(stage.with_twin, state, options)
    for step, then in WORKFLOWS:
        name = f"workflow after a {step} {then}"
        yield name, partial(stage.workflow, step, then)
        if step in ("child", "failure"):
            yield f"child of a {name}", partial(stage.workflow, step, then, shows_child=True)


def rule_pages(stage: Stage) -> Iterator[tuple[str, Any]]:
    for action in ACTIONS:
        for state in (
            "active",
            "ended",
            "expired",
            "spreading" if holds_jobs(action) else "undone",
        ):
            yield f"{state} {action} rule", partial(stage.rule, action, state)


def operation_pages(stage: Stage) -> Iterator[tuple[str, Any]]:
    for state in OperationState:
        yield f"{state} operation", partial(stage.operation, state)
    for step in ("undo", "continue"):
        yield f"operation after its {step}", partial(stage.followed, step, shows_first=True)
        yield f"ended {step}", partial(stage.followed, step, shows_first=False)

    async def awaiting_approval() -> str:
        await stage.client.set_approval_policy(more_than=1)
        return await stage.operation(OperationState.PENDING)

    yield "operation that awaits an approval", awaiting_approval


def preview_pages(stage: Stage) -> Iterator[tuple[str, Any]]:
    for name, kind in KINDS.items():
        if kind.eligible:
            yield f"preview of {name}", partial(stage.operation_preview, kind)
    for action in ACTIONS:
        yield f"preview of a {action} rule", partial(stage.rule_preview, action)

    async def under_a_policy(action: str) -> str:
        await stage.client.set_approval_policy(more_than=1)
        return await stage.rule_preview(action)

    for action in ACTIONS:
        yield f"preview of a {action} rule under a policy", partial(under_a_policy, action)


@pytest.mark.parametrize(
    ("paths", "pages"),
    [
        ("/jobs/", job_pages),
        ("/rules/{id}", rule_pages),
        ("/operations/{", operation_pages),
        (("/rules/new", "/operations/new"), preview_pages),
    ],
    ids=["jobs", "rules", "operations", "previews"],
)
async def test_no_button_of_an_unchanged_page_is_refused(
    visit, pool, client, world, monkeypatch, *, paths, pages
):
    monkeypatch.setattr("awa.core.engine.confirm.CONFIRM_MAX_S", 0.01)  # no worker runs
    app = local_app(pool)
    routes = [route for route in all_routes(app) if isinstance(route, PageRoute)]
    stage = Stage(visit(app=app), client, world, await new_runner(world.conn, pool), routes)
    refusals = []
    for name, new_page in pages(stage):
        refusals += await stage.press_all(name, new_page)
    assert not refusals, "\n".join(refusals)
    posts = {route.path for route in routes if "POST" in route.methods}
    assert {path for path in posts if path.startswith(paths)} - stage.pressed <= ELSEWHERE
