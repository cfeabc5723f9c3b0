"""On a terminal, commands ask before large changes and show progress bars."""

import os
import pty
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.fixtures.commands import TIMEOUT_S, Awa
from tests.fixtures.waiting import until

Rows = Callable[[str], list[tuple[Any, ...]]]

SUBMIT = (
    "batch-ops", "submit", "--op-kind", "move_queue", "--filter", '{"tag": "slow"}',
    "--spec", '{"queue": "other"}',
)  # fmt: skip
QUESTION = "[y/N]"
PRESS_AGAIN_S = 20.0

# Ctrl-C goes to the process that owns the terminal.
PROGRAM = """
import fcntl, sys, termios
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
from awa.apps.commands.main import main
sys.exit(main())
"""


class Terminal:
    """A program on a terminal with 80 columns."""

    def __init__(self, screen: int, process: subprocess.Popen[bytes]) -> None:
        self._screen, self._process = screen, process
        self._seen = ""

    def wait_for(self, words: str) -> None:
        while words not in self._seen:
            piece = self._read()
            assert piece, f"the program ended and had only printed {self._seen!r}"
            self._seen += piece

    def type(self, keys: str) -> None:
        os.write(self._screen, keys.encode())

    def interrupt(self) -> tuple[int, str]:
        """Press Ctrl-C, and again if the program missed it.

        Python misses a signal that arrives just before it waits for input.
        """
        while self._process.poll() is None:
            self.type("\x03")
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(PRESS_AGAIN_S)
        return self.end()

    def end(self) -> tuple[int, str]:
        """Return the exit code and the output."""
        while piece := self._read():
            self._seen += piece
        return self._process.wait(TIMEOUT_S), re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", self._seen)

    def _read(self) -> str:
        try:
            return os.read(self._screen, 65536).decode(errors="replace")
        except OSError:  # the program has closed the terminal
            return ""


@pytest.fixture
def terminal(database_url: str, tmp_path: Path) -> Iterator[Callable[..., Terminal]]:
    opened: list[tuple[int, subprocess.Popen[bytes]]] = []

    def begin(*arguments: str) -> Terminal:
        screen, side = pty.openpty()
        process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM, *arguments],
            cwd=tmp_path,
            env={**os.environ, "AWA_DATABASE_URL": database_url, "COLUMNS": "80", "TERM": "xterm"},
            stdin=side,
            stdout=side,
            stderr=side,
            start_new_session=True,
        )
        os.close(side)
        opened.append((screen, process))
        return Terminal(screen, process)

    yield begin
    for screen, process in opened:
        with process:
            process.kill()
        os.close(screen)


@pytest.fixture(autouse=True)
def backlog(awa: Awa) -> None:
    """Two jobs to move and one that must stay."""
    for tag in ("slow", "slow", "fast"):
        awa("enqueue", "--kind", "send", "--tag", tag)


def test_declined_confirmation_changes_nothing(
    terminal: Callable[..., Terminal], rows: Rows
) -> None:
    program = terminal(*SUBMIT)
    program.wait_for(QUESTION)
    program.type("n\r")
    code, screen = program.end()
    assert (code, "2 jobs" in screen, "other" in screen) == (4, True, True)
    assert rows("SELECT FROM awa.batch_operations") == []


@pytest.mark.long
def test_empty_reply_to_a_confirmation_changes_nothing(
    terminal: Callable[..., Terminal], rows: Rows
) -> None:
    program = terminal(*SUBMIT)
    program.wait_for(QUESTION)
    program.type("\x04")  # end of input
    assert program.end()[0] == 4
    assert rows("SELECT FROM awa.batch_operations") == []


@pytest.mark.long
def test_ctrl_c_at_the_question_changes_nothing(
    terminal: Callable[..., Terminal], rows: Rows
) -> None:
    program = terminal(*SUBMIT)
    program.wait_for(QUESTION)
    code, screen = program.interrupt()
    assert code == 130
    assert "\nInterrupted" in screen
    assert rows("SELECT FROM awa.batch_operations") == []


def test_confirmed_operation_is_submitted(terminal: Callable[..., Terminal], rows: Rows) -> None:
    program = terminal(*SUBMIT)
    program.wait_for(QUESTION)
    program.type("y\r")
    code, screen = program.end()
    assert code == 0
    assert "awa bulk watch" in screen
    assert rows("SELECT op_kind, state FROM awa.batch_operations") == [("move_queue", "pending")]


@pytest.mark.long
def test_job_that_arrives_during_the_question_is_left_out(
    terminal: Callable[..., Terminal], awa: Awa, rows: Rows
) -> None:
    program = terminal(*SUBMIT)
    program.wait_for(QUESTION)
    awa("enqueue", "--kind", "send", "--tag", "slow")
    program.type("y\r")
    code, screen = program.end()
    assert code == 0
    assert "1 job arrived after the preview" in screen
    assert rows("SELECT confirmed, arrived_later FROM awa.batch_operations") == [(2, 1)]


def test_progress_bar_shows_rate_and_remaining_time(
    terminal: Callable[..., Terminal], tmp_path: Path
) -> None:
    path = tmp_path / "jobs.ndjson"
    path.write_text('{"kind": "a"}\n' * 3_000)
    code, screen = terminal("enqueue", "--file", str(path)).end()
    assert code == 0
    assert "3,000 of 3,000 jobs" in screen
    assert "/s" in screen


@pytest.mark.long
def test_progress_shows_why_an_operation_waits(terminal: Callable[..., Terminal]) -> None:
    program = terminal(*SUBMIT, "--yes", "--watch")
    program.wait_for("leader")
    program.type("\x03")
    code, screen = program.end()
    assert code == 130
    assert "awa bulk watch" in " ".join(screen.split())
    assert " 0/s" not in screen


@pytest.mark.long
@pytest.mark.usefixtures("leader")
def test_undo_needs_a_confirmation(awa: Awa, terminal: Callable[..., Terminal], rows: Rows) -> None:
    assert awa(*SUBMIT, "--yes", "--watch").code == 0
    ((operation,),) = rows("SELECT id::text FROM awa.batch_operations")
    program = terminal("batch-ops", "undo", operation)
    program.wait_for("2 jobs")
    program.wait_for(QUESTION)
    program.type("n\r")
    assert program.end()[0] == 4
    assert rows("SELECT count(*) FROM awa.batch_operations") == [(1,)]


@pytest.mark.long
@pytest.mark.usefixtures("leader")
def test_confirmed_operation_is_followed_to_its_result(
    terminal: Callable[..., Terminal], rows: Rows
) -> None:
    until(lambda: rows("SELECT 1 FROM awa.leases WHERE expires_at > now()"))
    program = terminal(*SUBMIT)
    program.wait_for(QUESTION)
    program.type("y\r")
    code, screen = program.end()
    assert (code, "Moved 2 jobs to other in" in screen) == (0, True)
