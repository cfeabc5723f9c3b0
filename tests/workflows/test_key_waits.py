"""A wait for the key of a workflow ends, or the doctor names it."""

import asyncio
import logging

import pytest

import awa
from awa import receive
from awa.monitoring.diagnosing.diagnosis import examine
from awa.testing import drain
from awa.workflows import deadlocks
from awa.workflows.deadlocks import DeadlockBreaker, break_deadlocks
from tests.batch.kit import rows, value
from tests.fixtures.waiting import eventually
from tests.workflows.shop import later, open_shop

pytestmark = pytest.mark.storage
AGE = "UPDATE awa.deferred_jobs SET deferred_at = deferred_at - interval '61 s'"


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


class Bank:
    """Transfers that have the key of one account, and book on another after the signal `go`."""

    def __init__(self, shop, **options):
        self.shop, self.client = shop, shop.client

        @self.client.task(kind="book", concurrency_key="s3cr3t-{account}", **options)
        async def book(account: str) -> None: ...

        @self.client.workflow(kind="credit")
        async def credit(account: str) -> None:
            await book.run(account)

        @self.client.workflow(kind="transfer", concurrency_key="s3cr3t-{source}", **options)
        async def transfer(source: str, target: str) -> None:
            await awa.receive("go")
            await self.call(target)

        self.book, self.credit, self.transfer = book, credit, transfer
        self.call = book.run

    async def begin(self, *routes):
        """Let each transfer take its key."""
        return [await self.shop.started(self.transfer, *route) for route in routes]

    async def proceed(self, ids):
        """Let each transfer make its call, one after the other."""
        for job_id in ids:
            await self.client.signal(job_id, "go")
            await drain(self.client, "default")

    async def states(self, *routes):
        ids = await self.begin(*routes)
        await self.proceed(ids)
        return [await self.shop.state(job_id) for job_id in ids]


@pytest.fixture
def bank(shop):
    return Bank(shop)


@pytest.fixture
def _no_leader(monkeypatch):
    """Keep `drain` from breaking circles."""

    async def break_nothing(conn):
        return 0, None

    monkeypatch.setattr("awa.testing.draining.break_deadlocks", break_nothing)


@pytest.fixture
def lead(shop, monkeypatch):
    """Start a worker, and let it take over from the test's own leader."""
    monkeypatch.setattr("awa.apps.maintenance.rounds.QUIET_INTERVAL_S", 1.0)

    async def start():
        await shop.conn.execute("DELETE FROM awa.leases")
        await shop.client.start(["default"])

    return start


async def test_leader_fails_the_youngest_call_of_a_circle_and_names_the_circle(bank, lead, caplog):
    client = bank.client
    first, second = await bank.begin("ab", "ba")
    await bank.proceed([first])
    await client.signal(second, "go")

    await lead()

    assert (await client.wait_job(second, timeout=60)).state == "failed"
    assert (await client.wait_job(first, timeout=60)).state == "completed"
    older, younger = await bank.shop.ids("book")
    (error,) = (await client.get_job(younger)).errors
    assert error["kind"] == "KeyDeadlock"
    assert error["error"].endswith(
        f"job {younger} (book) waits for the key of workflow {first} (transfer), which waits for "
        f"job {older} (book), which waits for the key of workflow {second} (transfer), which "
        f"waits for job {younger} (book)"
    )
    assert error["error"] in (await client.get_job(second)).errors[-1]["error"]
    assert [
        one.levelno for one in caplog.records if one.name == "awa" and "circle" in one.message
    ] == [logging.ERROR]
    assert "s3cr3t" not in caplog.text

    await client.retry(second)
    assert (await client.wait_job(second, timeout=60)).state == "completed"


@pytest.mark.parametrize("shape", ["three", "nested", "gather", "window", "distant timeout"])
async def test_one_workflow_of_a_circle_fails(bank, shape):
    async def within_an_hour(account):
        async with asyncio.timeout(3600):
            await bank.book.run(account)

    bank.call = {
        "three": bank.book.run,
        "nested": bank.credit.run,
        "gather": lambda to: awa.gather(bank.book.run(one) for one in (to, "free", to)),
        "window": lambda to: awa.gather((bank.book.run(to) for _ in range(5)), limit=2),
        "distant timeout": within_an_hour,
    }[shape]
    routes = ["ab", "bc", "ca"] if shape == "three" else ["ab", "ba"]
    assert await bank.states(*routes) == ["completed"] * (len(routes) - 1) + ["failed"]


async def test_circle_of_sequential_keys_is_broken(shop):
    assert await Bank(shop, sequential="continue").states("ab", "ba") == ["completed", "failed"]


async def test_circle_is_broken_only_when_it_has_all_permits(shop):
    bank = Bank(shop, concurrency_limit=2)
    ids = await bank.begin("ab", "ab", "ba", "ba")
    await bank.proceed(ids[:3])
    assert await shop.states("book") == {"available": 3}
    await bank.proceed(ids[3:])
    assert await shop.states("transfer") == {"completed": 3, "failed": 1}


@pytest.mark.usefixtures("_no_leader")
async def test_calls_behind_a_circle_do_not_fail(bank):
    ids = await bank.begin("ab", "ba", "ca", "dc")
    await bank.proceed(ids)
    assert await break_deadlocks(bank.shop.conn) == (1, None)
    await drain(bank.client)
    assert [await bank.shop.state(job_id) for job_id in ids] == [
        "completed",
        "failed",
        "completed",
        "completed",
    ]


async def test_chain_of_waits_is_no_circle(bank):
    ids = await bank.begin("ab", "bc", "cd")
    await bank.proceed(ids[:2])
    assert await bank.shop.states("book") == {"available": 2}
    await bank.proceed(ids[2:])
    assert await bank.shop.states("transfer") == {"completed": 3}


@pytest.mark.parametrize("way_out", ["race", "nested race", "timeout"])
async def test_circle_that_ends_by_itself_is_left_alone(bank, way_out):
    async def race(account):
        await awa.first(bank.book.run(account), bank.shop.charge.run(1))

    async def give_up(account):
        try:
            async with asyncio.timeout(40):
                await bank.book.run(account)
        except TimeoutError:
            return

    bank.call = {
        "race": race,
        "nested race": lambda to: awa.gather([race(to)]),
        "timeout": give_up,
    }[way_out]
    assert await bank.states("ab", "ba") == ["scheduled", "scheduled"]
    assert await bank.shop.states("book") == {"available": 2}
    await drain(bank.client, now=later(seconds=45))
    assert await bank.shop.states("transfer") == {"completed": 2}


@pytest.mark.usefixtures("_no_leader")
async def test_circle_is_found_among_more_keys_than_a_page_has(bank, monkeypatch):
    monkeypatch.setattr(deadlocks, "PAGE_MAX_KEYS", 1)
    ids = await bank.begin("ab", "bc", "xy", "yz", "zx")
    await bank.proceed([ids[0], *ids[2:]])
    breaker = DeadlockBreaker()
    await breaker(bank.shop.conn)
    assert await bank.shop.states("book") == {"available": 4}
    await breaker(bank.shop.conn)
    assert await bank.shop.states("book") == {"available": 3, "failed": 1}


async def test_failed_call_becomes_a_dead_letter_and_has_its_on_failed_job(shop, lead):
    client, reported = shop.client, []

    @client.task
    async def report(job_id: int) -> None:
        reported.append(job_id)

    @client.task(concurrency_key="{account}", on_failed=lambda job: report.draft(job.id))
    async def book(account: str) -> None: ...

    @client.workflow(concurrency_key="{source}")
    async def transfer(source: str, target: str) -> None:
        await book.run(target)

    await shop.conn.execute(
        "INSERT INTO awa.queue_meta (queue, dlq_enabled) VALUES ('default', true)"
    )
    await transfer.enqueue("a", "b")
    await transfer.enqueue("b", "a")
    await lead()
    await eventually(lambda: reported)
    letters = await rows(shop.conn, "SELECT job_id FROM awa.dlq_entries WHERE kind = 'book'")
    assert [row["job_id"] for row in letters] == reported


async def findings_about_signals(conn):
    return [finding for finding in await examine(conn) if finding.code == "key_awaits_signal"]


@pytest.mark.parametrize("shape", ["plain", "sequential", "nested"])
async def test_workflow_that_keeps_a_key_for_a_signal_is_named(shop, shape, awa, api):
    options = {"concurrency_key": "s3cr3t", "sequential": shape == "sequential"}

    @shop.client.workflow(kind="review")
    async def review(is_nested: bool) -> None:
        await (review.run(False) if is_nested else receive("approved"))

    holder = await shop.started(review.options(**options), shape == "nested")
    await shop.conn.execute(AGE)
    assert await findings_about_signals(shop.conn) == []

    waiting = await shop.started(review.options(**options), False)
    assert await findings_about_signals(shop.conn) == []
    await shop.conn.execute(AGE)

    (finding,) = await findings_about_signals(shop.conn)
    assert (finding.job_id, finding.command) == (holder, f"awa workflow show {holder}")
    assert "s3cr3t" not in str(finding)
    shown = await asyncio.to_thread(awa, "job", "show", str(waiting))
    page = await api.get(f"/jobs/{waiting}")
    for text in (finding.detail, shown.out, page.text):
        words = " ".join(text.split())
        assert f"The workflow {holder} (review) keeps the key" in words
        assert "waits for the signal approved" in words

    receiver = await value(shop.conn, "SELECT max(id) FROM awa.jobs WHERE state = 'scheduled'")
    await shop.client.signal(receiver, "approved")
    await drain(shop.client)
    assert await findings_about_signals(shop.conn) == []
