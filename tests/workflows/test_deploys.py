"""Open workflows survive ordinary deploys, and their code never sees an invented result."""

import re
import sys
from dataclasses import replace
from textwrap import indent
from types import ModuleType

import pytest

import awa
from awa.testing import drain
from awa.workflows.checking import check

SOURCE = """
import dataclasses, logging, uuid, pydantic, awa

def effect(name):
    effects.append(name)
    return name

async def charge(order=1, note="") -> str: return effect("charge")
async def pay(order=1) -> str: return effect("charge")
async def audit() -> None: effect("audit")
async def ship() -> str: return effect("ship")
async def fraud_case(order=1) -> str | None: effect("check")
async def decline(): raise awa.TerminalError("declined")
async def fill(cart): cart.append(effect("fill"))
async def checkout(): return await awa.step(charge)

@client.task
async def mail(to: object = 1, subject: str = "") -> str: return effect("mail")

@client.workflow(removed=removed, new_calls=new_calls)
async def flow(job: awa.Job):
{}
    await awa.receive("go")
{}
"""
CHARGE = "paid = await awa.step(charge, 1)"
GUARD = "if await awa.step(fraud_case, 1) is not None: effect('blocked')\n"
REFUND = "try: await awa.step(decline)\nexcept awa.TerminalError: await mail.run()"


class Shop:
    """Each deploy replaces the module of a workflow that waits for the signal go."""

    def __init__(self, client, monkeypatch):
        self.client, self.monkeypatch, self.effects = client, monkeypatch, []
        self.more = ""  # of the module
        self.removed, self.new_calls = [], "run"

    def deploy(self, before, after=""):
        self.client.tasks = type(self.client.tasks)()
        self.monkeypatch.setitem(sys.modules, "deployed", module := ModuleType("deployed"))
        vars(module).update(client=self.client, effects=self.effects, removed=self.removed)
        module.new_calls = self.new_calls
        exec(SOURCE.format(indent(before, "    "), indent(after, "    ")) + self.more, vars(module))
        return module.flow

    async def start(self, before):
        self.job = await self.deploy(before).enqueue()
        await drain(self.client, reraise=True)
        await self.client.signal(self.job, "go")
        self.effects.clear()

    async def finish(self, before, after=""):
        """Return the error with which this code stops, if any."""
        self.deploy(before, after)
        now = self.job.run_at if self.job.state == "retryable" else None
        error = (await drain(self.client, now=now))[-1].exception
        self.job = await self.client.get_job(self.job.id)
        assert isinstance(error, awa.WorkflowChanged) or self.job.state == "completed", error
        return error

    async def report(self):
        report = check.Report()
        async for _ in check.check(
            self.client.connection, self.client.tasks, [self.job.id], report
        ):
            pass
        return report

    async def findings(self):
        return {(one["type"], one["step"]) for one in (await self.report()).findings()}


@pytest.fixture
def shop(client, monkeypatch):
    return Shop(client, monkeypatch)


@pytest.mark.parametrize(
    "old",
    [
        CHARGE,
        REFUND,
        "await mail.run()",
        "await awa.gather(checkout(), checkout())",
        "await awa.step(lambda: effect('charge'))",
        "await awa.step(globals()['CHARGE'.lower()])",
        "from deployed import checkout as imported\nawait imported()",
        "if await awa.patched('new'): await awa.step(charge)",
    ],
)
async def test_added_guard_only_sees_its_real_result(shop, old):
    await shop.start(old)
    shop.deploy(GUARD + old)
    assert {kind for kind, _ in await shop.findings()} == {"undecided", "would_start"}
    assert (await shop.finish(GUARD + old), shop.effects) == (None, ["check"])


@pytest.mark.parametrize(
    ("old", "added", "effects"),
    [
        (CHARGE, "effects.extend(await awa.gather([awa.step(ship)]))", ["ship", "ship"]),
        (CHARGE, "if await awa.step.options(name='fee')(charge, 1): pass", ["charge"]),
        ("await awa.gather([checkout()])", "if await checkout(): pass", ["charge"]),
        ("await mail.run()", "if await mail.options(step='first').run(): pass", ["mail"]),
    ],
)
async def test_added_call_whose_result_is_used_runs(shop, old, added, effects):
    await shop.start(old)
    assert await shop.finish(f"{added}\n{old}") is None
    assert (shop.effects[:2], set(shop.effects)) == (effects, set(effects))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (CHARGE, "paid = await awa.step(pay, 1)"),
        (CHARGE, "paid = await awa.step.options(name='other')(charge, 1)"),
        (CHARGE, "await awa.step(pay if job else charge, 1)"),
        ("await mail.run()", "sent = await mail.options(step='other').run()"),
        ("await checkout()", "paid = await awa.gather([checkout()])"),
        (
            "try: 1 / 0\nexcept Exception: await mail.run()",
            "try: label = await awa.step(ship)\nexcept Exception: await mail.run()",
        ),
    ],
)
async def test_replaced_call_stops_before_any_effect(shop, old, new):
    await shop.start(old)
    assert await shop.finish(new, "label = await awa.step(ship)" * ("paid" in new))
    assert shop.effects == []


PAY = "paid = await awa.step(pay, 2)"
PATCH = f"if ON and await awa.patched('new'): {PAY}\nelse: {CHARGE}"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (CHARGE, f"if job: {PAY}\nelse: {CHARGE}"),
        (CHARGE, f"if job: paid = await mail.run()\nelse: {CHARGE}"),
        ("await mail.run()", f"if job: {PAY}\nelse: await mail.run()"),
        (PATCH.replace("ON", "job"), PATCH.replace("ON", "not job")),
        (CHARGE, GUARD + CHARGE),
        (CHARGE, f"await awa.sleep(60)\n{CHARGE}"),
        ("await awa.gather([checkout()])", f"{PAY}\nawait awa.gather([checkout()])"),
    ],
)
async def test_stop_starts_no_new_call_before_recorded_ones(shop, old, new):
    shop.new_calls = "stop"
    await shop.start(old)
    error = await shop.finish(new)
    assert ("awa.patched" in error.hint, shop.effects) == (True, [])
    assert await shop.findings() == {("mismatch", error.step.removesuffix("#1"))}
    assert len(await shop.client.list_jobs(kind="mail")) == old.count("mail")
    assert (await shop.finish(old), shop.effects) == (None, [])


async def test_stop_allows_calls_behind_a_patch_and_after_the_recorded_ones(shop):
    shop.new_calls = "stop"
    await shop.start(CHARGE)
    line = re.search("`(if .+?)`", (await shop.finish(GUARD + CHARGE)).hint)[1]
    after = "if await awa.patched('late'): await awa.step(ship)"
    assert await shop.finish(f"{line} {PAY}\nelse: {CHARGE}", after) is None
    assert shop.effects == ["ship"]


@pytest.mark.parametrize(("new_calls", "finding"), [("run", "undecided"), ("stop", "mismatch")])
@pytest.mark.parametrize("old", [CHARGE, "await awa.step.options(max_attempts=9)(flaky)"])
async def test_refusal_names_the_call_that_may_be_replaced(shop, old, new_calls, finding):
    shop.new_calls, shop.more = new_calls, "async def flaky(): raise OSError"
    await shop.start(old)
    shop.deploy(f"if job: {PAY}\nelse: {old}")
    report = await shop.report()
    (found,) = [one for one in report.findings() if one["type"] == finding]
    assert ("charge" if old == CHARGE else "flaky") in found["step"] + found["detail"]


async def test_stop_accepts_a_removed_call(shop):
    shop.new_calls = "stop"
    await shop.start("await mail.run()")
    assert "removed=['mail']" in (await shop.finish("", CHARGE)).hint
    shop.removed = ["mail"]
    assert (await shop.finish("", CHARGE), shop.effects) == (None, ["charge"])


def test_unknown_policy_for_new_calls_is_refused(shop):
    shop.new_calls = "halt"
    with pytest.raises(awa.ValidationError, match="new_calls"):
        shop.deploy("")


async def test_no_line_runs_past_a_new_step_after_a_removed_one(shop):
    await shop.start("await awa.step(audit)")
    error = await shop.finish("", "await awa.step(ship)\neffect('shipped')")
    assert (error.step, shop.effects) == ("audit#1", [])
    assert await shop.findings() == {("mismatch", "audit")}


async def test_dry_run_leaves_no_metadata_progress_or_log(shop, caplog):
    await shop.start("await awa.step(audit)")
    report = "job.update_metadata({'shipped': 1}); job.set_progress(99); await job.flush_progress()"
    report += "; logging.error('shipped')"
    assert await shop.finish("if not job: await awa.step(audit)", f"await awa.step(ship)\n{report}")
    assert "shipped" not in caplog.messages
    assert ("shipped" in shop.job.metadata, shop.job.progress, shop.effects) == (False, None, [])


async def test_check_finds_a_workflow_whose_handler_a_framework_wraps(shop, monkeypatch):
    await shop.start(CHARGE)
    tasks = shop.client.tasks
    monkeypatch.setattr(type(tasks), "get", lambda _, kind: replace(tasks.need(kind), handler=id))
    assert await shop.findings() == set()


MODEL = """
class Order(pydantic.BaseModel):
    items: list = pydantic.Field(default_factory=list)
    # coupons: list = pydantic.Field(default_factory=list)
    # key: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)
"""
DATACLASS = """
@dataclasses.dataclass
class Order:
    items: list = dataclasses.field(default_factory=list)
    # notes: dict = dataclasses.field(default_factory=dict)
"""


@pytest.mark.parametrize("order", [MODEL, DATACLASS], ids=["model", "dataclass"])
async def test_argument_can_get_a_field_with_a_default_factory(shop, order):
    code = "await awa.step(pack, Order())\nawait awa.gather(map(packer.run, [Order(), None]))"
    task = "async def pack(order: Order | None): effect('pack')\npacker = client.task(pack)"
    shop.more = order + task
    await shop.start(code)
    shop.more = shop.more.replace("# ", "")
    assert await shop.finish(code.replace("Order()", "Order(items=[1])"))
    assert (await shop.finish(code), shop.effects) == (None, [])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("awa.step(charge, 2, 'a')", "awa.step(charge, note='a', order=2)"),
        ("awa.step(charge, order=2, note='')", "awa.step(charge, 2)"),
        ("awa.step(charge, 2)", "awa.step(charge, 2, '')"),
        ("awa.step(fill, [])", "awa.step(fill, cart=(cart := [])); assert cart == ['fill']"),
        ("mail.run(2)", "mail.run(to=2, subject='')"),
    ],
)
async def test_same_call_can_be_written_in_another_way(shop, old, new):
    await shop.start(f"await {old}")
    assert (await shop.finish(f"await {new}"), shop.effects) == (None, [])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("awa.step(charge, 1, 'Welcom')", "awa.step{}(charge, 1, 'Welcome')"),
        ("awa.step(charge, 1)", "awa.step{}(pay, 1)"),
        ("mail.run(1, 'Welcom')", "mail{}.run(1, 'Welcome')"),
    ],
)
async def test_hint_for_a_changed_call_works(shop, old, new):
    await shop.start(f"await {old}")
    error = await shop.finish("await " + new.format(""))
    named = "await " + new.format(re.search(r"\.options\(.+?\)", error.hint)[0])
    assert await shop.finish(named, "await awa.step(ship)\neffect('shipped')") is None
    assert shop.effects == ["ship", "shipped"]


@pytest.mark.parametrize(("old", "new"), [([1], [0, 1]), ([1, 2], [2, 1]), ([1, 2], [0, 1])])
async def test_named_steps_cannot_change_places(shop, old, new):
    loop = "for order in {}: await awa.step.options(name='pay')(charge, order)"
    await shop.start(loop.format(old))
    assert await shop.finish(loop.format(new))
    assert shop.effects == []


@pytest.mark.parametrize("added", [GUARD, "if await mail.run(): pass\n"], ids=["step", "child"])
async def test_call_can_be_added_to_one_of_several_branches(shop, added):
    code = f"async def one():\n {{}} {CHARGE}\nawait awa.gather(one(), checkout())"
    await shop.start(code.format(""))
    shop.deploy(code.format(added))
    assert {kind for kind, _ in await shop.findings()} == {"undecided", "would_start"}
    assert (await shop.finish(code.format(added)), len(shop.effects)) == (None, 1)


SENDS = pytest.mark.parametrize(
    ("name", "send"), [("charge", "await awa.step(charge, {})\n"), ("mail", "await mail.run({})\n")]
)


@SENDS
@pytest.mark.parametrize("dropped", [1, 2])
async def test_hint_for_removing_one_of_several_calls_works(shop, name, send, dropped):
    await shop.start(old := send.format(1) + send.format(2))
    error = await shop.finish(old.replace(call := send.format(dropped), ""), send.format(3))
    guard = re.search(r"`(if not .+?)`", error.hint)[1]
    assert await shop.finish(old.replace(call, guard + call), send.format(3)) is None
    assert shop.effects == [name]


@SENDS
async def test_check_reports_a_removed_name_that_is_still_called(shop, name, send):
    await shop.start(send.format(1))
    shop.removed = [name]
    shop.deploy("", "await awa.receive('never')")
    assert ("undecided", name) not in await shop.findings()
    shop.deploy("", "await awa.receive('never')\n" + send.format(2))
    assert ("undecided", name) in await shop.findings()


async def test_named_step_does_not_take_the_record_of_a_removed_one(shop):
    await shop.start(CHARGE)
    shop.removed = ["charge"]
    error = await shop.finish("", "await awa.step.options(name='charge')(charge, 2)")
    assert "name='charge'" not in error.hint


async def test_hint_for_a_call_before_its_namesakes_works(shop):
    await shop.start(old := "await awa.step(charge, 1)\nawait awa.step(charge, 2)")
    error = await shop.finish(f"await awa.step(charge, 0)\n{old}")
    assert "new name" in error.hint.partition(";")[0]
    error = await shop.finish(f"await awa.step.options(name='charge')(charge, 0)\n{old}")
    assert "name='charge'" not in error.hint
    assert await shop.finish(f"await awa.step.options(name='fee')(charge, 0)\n{old}") is None
    assert shop.effects == ["charge"]


async def test_hint_for_a_step_that_becomes_a_task_works(shop):
    await shop.start(CHARGE)
    shop.more = "charge = client.task(charge)"
    guard = re.search(r"`(if .+?)`", (await shop.finish("await charge.run(1)")).hint)[1]
    assert await shop.finish(f"{guard} await charge.run(1)\nelse: {CHARGE}") is None
    assert shop.effects == []


async def test_hint_for_the_rollback_of_an_added_step_works(shop):
    await shop.start(GUARD + CHARGE)
    assert "rolled back, pass removed=['fraud_case']" in (await shop.finish(CHARGE)).hint
    shop.removed = ["fraud_case"]
    assert (await shop.finish(CHARGE), shop.effects) == (None, [])


async def test_changed_setting_does_not_charge_again_by_default(client):
    provider, charges = ["old"], []

    def charge_with_old() -> None:
        charges.append("old")

    def charge_with_new() -> None:
        charges.append("new")

    @client.workflow
    async def fulfil():
        await awa.step(charge_with_new if provider == ["new"] else charge_with_old)
        await awa.receive("delivered")

    job = await fulfil.enqueue()
    await drain(client)
    provider[0] = "new"
    await client.signal(job, "delivered")
    (ran,) = await drain(client)
    assert (type(ran.exception), charges) == (awa.WorkflowChanged, ["old"])


async def test_stop_accepts_a_removed_sleep_that_later_calls_have_passed(shop):
    shop.new_calls = "stop"
    await shop.start(f"await awa.sleep(0)\n{CHARGE}")
    assert (await shop.finish(CHARGE, "await awa.step(ship)"), shop.effects) == (None, ["ship"])
