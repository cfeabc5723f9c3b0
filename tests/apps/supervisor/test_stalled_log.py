"""The watchdog and the supervisor keep working while nobody reads the log."""

import logging
import threading

import pytest

from awa.core import log_writer
from awa.core.logs import Log
from tests.fixtures.commands import KILL_AFTER, TIMEOUT_S, with_limits
from tests.fixtures.waiting import until

MODULE = """
import logging
import awa

client = awa.AsyncClient()

@client.task(kind="on_loop")
async def on_loop():
    logging.getLogger("shop").warning("x" * 2_000_000)

@client.task(kind="in_thread")
def in_thread():
    print("x" * 2_000_000)
"""


@pytest.mark.long
@pytest.mark.parametrize("kind", ["on_loop", "in_thread"])
def test_doctor_names_the_log_and_sigterm_still_ends_the_worker(awa, start, tmp_path, kind):
    def is_reported():
        findings = awa("doctor", "--json").document["findings"]
        return "Nobody reads the log of 1 worker" in [finding["title"] for finding in findings]

    (tmp_path / "shop.py").write_text(MODULE)
    awa("enqueue", "--kind", kind)
    limits = with_limits({KILL_AFTER: 3, "awa.apps.supervisor.process.LAST_REPLY_S": 0.5})
    command = "worker", "run", "shop:client", "--roles", "worker"
    program = start(*command, AWA_SHUTDOWN_TIMEOUT_S="0.1", **limits)
    until(is_reported)
    program.process.terminate()
    assert program.process.wait(TIMEOUT_S) == 0


def test_messages_wait_in_order_and_the_dropped_ones_are_counted(monkeypatch, caplog):
    is_read = threading.Event()

    class Unread(logging.Handler):
        def emit(self, record):
            is_writing.set()
            is_read.wait(TIMEOUT_S)

    is_writing = threading.Event()
    monkeypatch.setattr(log_writer, "BACKLOG_MAX_WRITES", 2)
    log = Log("awa.example")
    log.logger.addHandler(Unread())
    with log_writer.never_stalling():
        log.warning("first")
        assert is_writing.wait(TIMEOUT_S)
        for number in range(5):
            log.warning("later %d", number)
    assert caplog.messages == []
    is_read.set()
    assert log_writer.writer.wait(TIMEOUT_S)
    dropped = "messages were dropped, because nobody read the log: 3"
    assert caplog.messages == ["first", dropped, "later 0", "later 1"]
