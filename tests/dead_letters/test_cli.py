"""`awa dlq` lists dead letters, and `awa job` and `awa bulk` change them."""

import asyncio
from collections.abc import Callable

import pytest
from psycopg import AsyncConnection

from awa.dead_letters import service as dead_letters
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World


@pytest.fixture
def letters(database_url: str) -> Callable[[str, int], None]:
    """Create dead letters in the queue `mail`."""

    async def make(error: str, jobs: int) -> None:
        async with await AsyncConnection.connect(database_url, autocommit=True) as conn:
            world = await World.on(conn)
            await dead_letters.enable(conn, "mail", True)
            await world.enqueue(jobs, queue="mail", kind="send")
            claimed = await world.claim(queue="mail")
            await world.finish(claimed, "failed", error={"error": error, "kind": "E"})

    return lambda error, jobs: asyncio.run(make(error, jobs))


def test_dead_letters_can_be_enabled_by_queue(awa: Awa) -> None:
    on = awa("--json", "dlq", "keep", "mail").document
    assert "new" in on.pop("warnings")[0]
    assert on == {"queue": "mail", "dlq_enabled": True}
    off = awa("--json", "dlq", "keep", "mail", "--off")
    assert off.document == {"queue": "mail", "dlq_enabled": False}


def test_depth_and_list_show_the_dead_letters(
    awa: Awa, letters: Callable[[str, int], None]
) -> None:
    letters("mailbox is full", 3)
    depth = awa("--json", "dlq", "depth").document
    assert [(row["queue"], row["depth"]) for row in depth["queues"]] == [("mail", 3)]
    assert [(row["error"], row["depth"]) for row in depth["causes"]] == [("mailbox is full", 3)]
    first = awa("--json", "dlq", "list", "--limit", "2").document
    rest = awa("--json", "dlq", "list", "--cursor", first["next_cursor"]).document
    assert len(first["items"] + rest["items"]) == 3
    assert "mailbox is full" in awa("dlq", "list").out


def test_dead_letter_is_retried_by_its_id(awa: Awa, letters: Callable[[str, int], None]) -> None:
    letters("no", 1)
    (row,) = awa("--json", "dlq", "list").document["items"]
    job = awa("--json", "job", "retry", str(row["id"])).document
    assert (job["state"], job["attempt"]) == ("available", 0)
    assert awa("--json", "dlq", "list").document["items"] == []


def test_dead_letters_can_be_selected_by_reason(
    awa: Awa, letters: Callable[[str, int], None]
) -> None:
    letters("no", 2)
    for reason, count in {"terminal_error": 2, "callback_failed": 0}.items():
        assert len(awa("--json", "dlq", "list", "--because", reason).document["items"]) == count


@pytest.mark.parametrize("verb", ["retry", "discard"])
def test_bulk_commands_select_the_listed_dead_letters(
    awa: Awa, letters: Callable[[str, int], None], verb: str
) -> None:
    letters("mailbox is full", 2)
    cause = awa("--json", "dlq", "list").document["items"][0]["fingerprint"]
    letters("no", 1)
    search = f"queue:mail kind:send cause:{cause} dlq:terminal_error"
    for age, count in {"dead:<7d": 2, "dead:>7d": 0}.items():
        ran = awa("--json", "bulk", verb, f"{search} {age}", "--dead-letters", "only", "--preview")
        assert ran.document["total_matched"] == count
