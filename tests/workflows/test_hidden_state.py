"""Code fails with a remedy if a replay wouldn't see what its first run saw."""

from dataclasses import dataclass

import pydantic
import pytest

import awa
from awa.testing import drain, run_job
from tests.fixtures.waiting import eventually
from tests.workflows.deploys import App
from tests.workflows.shop import later


@dataclass
class Order:
    total: int = 0


@dataclass
class GiftOrder(Order):
    note: str = ""


class Account:
    def __init__(self, name):
        self.name = name


class Login(pydantic.BaseModel):
    otp: pydantic.SecretStr


class Price(pydantic.BaseModel):
    cents: int

    @pydantic.field_validator("cents")
    @classmethod
    def from_euros(cls, euros: int) -> int:
        return euros * 100


async def test_branch_may_change_what_the_step_of_another_has_got(client):
    async def size(seen) -> int:
        return len(seen)

    @client.workflow
    async def flow():
        seen = []

        async def branch(n):
            await awa.step(size, seen)
            seen.append(n)

        await awa.gather(map(branch, range(3)))
        return sorted(seen)

    await client.start(["default"])
    assert await client.result(await flow.enqueue(), timeout=60) == [0, 1, 2]


async def test_object_that_a_step_moves_stays_the_same_object(client):
    def reverse(carts: list) -> None:
        carts.reverse()

    @client.workflow
    async def flow():
        cart = {"total": 2}
        await awa.step(reverse, carts := [cart, {"total": 1}])
        cart["total"] += 10
        await awa.sleep(1)
        return carts

    job = await flow.enqueue()
    await drain(client, now=later(minutes=1))
    assert await client.result(job, timeout=0) == [{"total": 1}, {"total": 12}]


async def test_steps_may_append_to_one_list_side_by_side(client):
    async def early(lines: list) -> None:
        lines.append("a1")
        await eventually(lambda: ended)
        lines.append("a2")

    async def late(lines: list) -> None:
        lines += ["b1", "b2"]

    @client.task
    async def nothing() -> None:
        pass

    async def branch(lines):
        await awa.step(late, lines)
        ended.append(True)

    @client.workflow
    async def flow():
        lines = []
        await awa.gather(awa.step(early, lines), branch(lines))
        await nothing.run()
        return lines

    ended = []
    await client.start(["default"])
    assert await client.result(await flow.enqueue(), timeout=60) == ["a1", "b1", "b2", "a2"]


async def test_follow_up_that_would_be_lost_is_refused(offline):
    @offline.task
    async def mail() -> None: ...

    @offline.workflow
    async def flow(job: awa.Job):
        job.follow_up(mail.draft())
        await awa.continue_as_new()

    with pytest.raises(awa.WorkflowError, match="follow-up"):
        await run_job(offline, flow.draft())


@pytest.mark.parametrize(
    "payload", [Login(otp="123456"), [Price(cents=1)]], ids=["secret", "twice"]
)
async def test_signal_that_would_change_is_refused(client, payload):
    job = await client.insert({}, kind="flow")
    with pytest.raises(awa.ValidationError, match="would change in JSON") as refused:
        await client.signal(job, "go", payload)
    assert "123456" not in str(refused.value)


@pytest.mark.parametrize(
    "state",
    [{"order": GiftOrder()}, {"price": Price(cents=1)}, {"any": {1: 2}}],
    ids=["subclass", "validator", "keys"],
)
async def test_state_that_would_change_does_not_continue_as_new(offline, state):
    @offline.workflow
    async def flow(order: Order | None = None, price: Price | None = None, any=None):
        await awa.continue_as_new(**state)

    with pytest.raises(awa.WorkflowError, match=r"argument .* would arrive"):
        await run_job(offline, flow.draft())


async def test_failure_of_a_step_looks_the_same_in_each_run_and_stays_out_of_the_log(
    client, caplog
):
    causes = []

    def log_in(password):
        raise ConnectionError(f"{password} was refused")

    @client.workflow
    async def flow(password: str):
        try:
            await awa.step.options(max_attempts=2)(log_in, password)
        except awa.StepFailed as failure:
            causes.append(failure.__cause__)

    await client.start(["default"])
    await client.result(await flow.enqueue("hunter2"), timeout=60)
    assert causes == [None]
    assert "tries step log_in#1 again" in caplog.text
    assert "hunter2" not in caplog.text


async def test_added_step_with_another_object_does_not_take_a_result(client):
    app = App(client)

    def post(account):
        app.note(account.name)

    async def before(app):
        await awa.step(post, Account("bank"))

    async def after(app):
        await awa.step(post, Account("crm"))
        await before(app)

    await app.start(before)
    assert isinstance(await app.deploy(after), awa.WorkflowChanged)
    assert app.sent == ["bank"]


async def test_object_that_a_step_changes_is_not_taken_for_another(client):
    polls = []

    def poll(account):
        account.name = "logged in"
        polls.append(account)

    @client.workflow
    async def flow():
        account = Account(None)
        for _ in range(2):
            await awa.step(poll, account)
            await awa.step(poll, account)
            await awa.receive("go")

    await client.start(["default"])
    job = await flow.options(max_attempts=1).enqueue()
    await eventually(lambda: is_waiting(client, job))
    for _ in range(2):
        await client.signal(job, "go")
    await client.result(job, timeout=60)
    assert len(polls) == 4


async def is_waiting(client, job):
    return (await client.get_job(job.id)).state == "scheduled"


async def test_added_on_cancel_does_not_take_the_place_of_another(client):
    app = App(client)

    async def before(app):
        await awa.on_cancel(app.mail.draft("refund 1"))

    async def after(app):
        await awa.on_cancel(app.mail.draft("refund 0"))
        await before(app)

    await app.start(before)
    assert "on_cancel:mail#1 has other arguments" in str(await app.deploy(after))


async def test_added_continuation_loses_no_received_signal(client):
    app = App(client)

    async def before(app):
        for _ in range(2):
            await awa.receive("add")

    async def after(app):
        await awa.receive("add")
        await awa.continue_as_new()

    await app.start(before)
    for _ in range(2):
        await client.signal(app.job, "add")
    await drain(client)
    assert "receive:add#2 is no longer reached" in str(await app.deploy(after))


async def test_a_test_can_send_several_signals_of_one_name(offline):
    @offline.workflow
    async def flow():
        return [await awa.receive("add", int) for _ in range(2)]

    ran = await run_job(offline, flow.draft(), signals=[("add", 1), ("add", 2)])
    assert ran.returned == [1, 2]
