"""`awa dlq` lists, retries and purges dead letters, and changes only those that were counted."""

import asyncio
import re
import threading
from collections.abc import Callable
from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.dead_letters import cli as dead_letters_cli
from awa.dead_letters import service as dead_letters
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World

Rows = Callable[[str], list[tuple[Any, ...]]]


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


def test_dead_letter_is_retried_once(awa: Awa, letters: Callable[[str, int], None]) -> None:
    letters("no", 1)
    (row,) = awa("--json", "dlq", "list").document["items"]
    again = awa("--json", "dlq", "retry", str(row["id"]), "--to-queue", "later").document
    assert (again["state"], again["queue"]) == ("available", "later")
    twice = awa("--json", "dlq", "retry", str(row["id"]))
    assert (twice.code, twice.error["code"]) == (4, "conflict")


def test_action_on_all_dead_letters_needs_an_option_and_a_confirmation(
    awa: Awa, letters: Callable[[str, int], None]
) -> None:
    letters("no", 2)
    for command in ("retry", "purge"):
        assert awa("dlq", command).code == 4
        assert awa("dlq", command, "--all").code == 4
    assert awa("--json", "dlq", "purge", "--all", "--yes").document == {"purged": 2}


def test_dead_letters_added_after_the_count_are_unchanged(
    awa: Awa, letters: Callable[[str, int], None], rows: Rows, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The question mentions two, so two are deleted, although a third was added meanwhile."""
    letters("no", 2)
    questions: list[str] = []

    def think(_out: object, question: str) -> None:
        questions.append(question)
        _in_another_thread(lambda: letters("no", 1))

    monkeypatch.setattr(dead_letters_cli, "confirm", think)
    assert awa("--json", "dlq", "purge", "--queue", "mail").document == {"purged": 2}
    assert [re.findall(r"\d+", question) for question in questions] == [["2"]]
    assert rows("SELECT count(*) FROM awa.dlq_entries") == [(1,)]


def _in_another_thread(command: Callable[[], None]) -> None:
    """Run it in another thread, because this one already has an event loop."""
    thread = threading.Thread(target=command)
    thread.start()
    thread.join()


@pytest.mark.parametrize(
    "choice", [("--queue", "mail"), ("--reason", "terminal_error"), ("--all",), ("--kind", "send")]
)
def test_id_and_filter_cannot_be_combined(
    awa: Awa, letters: Callable[[str, int], None], choice: tuple[str, ...]
) -> None:
    """Someone who uses --queue with an id may mean the destination."""
    letters("no", 1)
    (row,) = awa("--json", "dlq", "list").document["items"]
    both = awa("--json", "dlq", "retry", str(row["id"]), *choice)
    assert (both.code, both.error["code"]) == (2, "invalid")
    assert "--to-queue" in both.error["hint"]
    assert len(awa("--json", "dlq", "list").document["items"]) == 1


def test_dead_letters_can_be_selected_by_reason(
    awa: Awa, letters: Callable[[str, int], None]
) -> None:
    letters("no", 2)
    listed = awa("--json", "dlq", "list", "--reason", "terminal_error").document
    assert len(listed["items"]) == 2
    assert awa("--json", "dlq", "purge", "--reason", "callback_failed", "--yes").document == {
        "purged": 0
    }
    unknown = awa("--json", "dlq", "purge", "--reason", "terminal", "--yes")
    assert unknown.code == 2
    assert "attempts_exhausted, terminal_error, callback_failed" in unknown.error["message"]
    purged = awa("--json", "dlq", "purge", "--reason", "terminal_error", "--yes").document
    assert purged == {"purged": 2}
