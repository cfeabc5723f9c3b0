"""The cost of operations, counted in round trips and rows instead of time."""

import math
from typing import Any
from unittest.mock import Mock

import psycopg
import pytest

import awa
from awa.batch.preview.preview import preview_request
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit, submit_request
from tests.batch.kit import Conn, add_jobs, operate, value


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The messages with statements that all connections send."""
    messages: list[str] = []
    execute = psycopg.AsyncCursor.execute

    async def counted(cursor: Any, query: Any, *args: Any, **options: Any) -> Any:
        messages.append(str(query))
        return await execute(cursor, query, *args, **options)

    monkeypatch.setattr(psycopg.AsyncCursor, "execute", counted)
    return messages


async def test_chunk_takes_two_round_trips_and_locks_jobs_during_neither(
    conn: Conn, runner: Runner, sent: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.batch.run.step_sizes.GROWTH_MAX", 1.0)
    await add_jobs(conn, 300)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    while not (await batch.get(conn, submitted["id"]))["processed"]:
        await runner.step()
    sent.clear()
    await runner.step()
    first, second = [message for message in sent if "begin_session" not in message]
    assert first.startswith("BEGIN")
    assert second.index("run/pick") < second.index("run/change") < second.index("COMMIT")


async def test_scan_reads_many_queues_with_one_statement_per_phase(
    conn: Conn, runner: Runner, sent: list[str]
) -> None:
    await conn.execute(
        "SELECT awa.enqueue('work', queue => 'q' || n) FROM generate_series(1, 90) n"
    )
    reason = "it's 100 %s; --\\"  # the driver quotes it
    done = await operate(conn, runner, "cancel", {"reason": reason}, {"kind": "work"})
    assert done["processed"] == 90
    assert sum("run/scan_lanes" in message for message in sent) <= 4
    assert await value(conn, "SELECT errors -> 0 ->> 'error' FROM awa.jobs") == reason


async def test_previewed_move_shares_its_compiled_filter_and_takes_few_statements(
    conn: Conn, sent: list[str]
) -> None:
    await add_jobs(conn, 3)
    request = ParsedOperation.parse("move_queue", {"kind": "work"}, {"queue": "new"})
    sent.clear()
    token = (await preview_request(conn, request))["plan_token"]
    confirmed = request.with_options({"plan_token": token})
    await submit_request(conn, confirmed, with_advice=False)
    assert next(at for at, text in enumerate(sent, 1) if "submit/confirm_jobs" in text) <= 23
    assert confirmed.predicate is request.predicate
    assert request.with_filter(awa.JobFilter(kind="other")).predicate.params == {"f_kind": "other"}


async def test_submission_wakes_the_runner_without_a_round_of_the_leader(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.apps.maintenance.rounds.Rounds._follow", lambda *_: math.inf)
    async with awa.AsyncClient(database_url) as client:
        await client.start(roles=["maintenance"])
        for _ in range(3):  # the runner may find the first ones as it starts
            submitted = await client.set_priority(1, filter={"kind": "work"})
            await client.wait_batch_operation(submitted["id"], timeout=60)
        await client.shutdown()


@pytest.mark.parametrize("every", [1, 3])
@pytest.mark.parametrize(
    "change",
    [
        "relocate({}, 'b', 1)",
        "cancel_many({}, NULL)",
        "amend_jobs({}, jsonb_build_object('max_attempts', 3))",
    ],
)
async def test_chunk_reads_only_its_own_jobs_from_a_lane_without_statistics(
    conn: Conn, every: int, change: str
) -> None:
    ids = (await add_jobs(conn, 3_000))[::every][:50]
    read = (
        "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class "
        "WHERE starts_with(relname, 'ready_entries')"
    )
    async with conn.transaction():
        before = await value(conn, read)
        changed = await value(
            conn,
            "SELECT count(*) FROM awa.lock_waiting_set(%s, %s, %s, %s) k, "
            f"awa.{change.format('k.ids, k.lanes, k.seqs, k.slots')}",
            *(ids, [1] * 50, ids, [0] * 50),
        )
        assert changed == 50
        assert await value(conn, read) - before < 1_000


def test_command_parses_its_request_once_and_repeats_no_advice(
    awa: Any, rows: Any, sent: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    rows("SELECT awa.enqueue('work', queue => 'mail')")
    parse = Mock(wraps=ParsedOperation.parse)
    monkeypatch.setattr(ParsedOperation, "parse", parse)
    ran = awa("bulk", "move", "queue:mail kind:work", "--to", "slow", "--yes")
    assert rows("SELECT confirmed FROM awa.batch_operations") == [(1,)]
    assert parse.call_count == 1
    assert sum("advising/known_" in message for message in sent) == 1  # for the new queue
    assert "slow does not exist" in ran.out
    # A program sees no preview, so its result has the warnings.
    ran = awa("--json", "bulk", "move", "queue:mial", "--to", "slow", "--yes")
    assert any("'mail'" in warning for warning in ran.document["warnings"])


@pytest.mark.parametrize(("user", "unmatched"), [(7, []), (8, ["8"])])
async def test_single_value_is_searched_again_only_if_it_has_no_item(
    conn: Conn, runner: Runner, sent: list[str], user: int, unmatched: list[str]
) -> None:
    await conn.execute("""SELECT awa.enqueue('work', '{"user": 7}')""")
    await operate(conn, runner, "cancel", {}, {"args_in": {"path": "user", "values": [user]}})
    assert await value(conn, "SELECT ARRAY(SELECT value FROM awa.unmatched_values)") == unmatched
    assert any("run/unmatched_page" in message for message in sent) == bool(unmatched)
