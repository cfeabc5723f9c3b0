"""When a worker process ends although abandoned calls still run in a thread pool."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from awa.apps.commands import worker_exit


@pytest.mark.parametrize(
    ("timeout_s", "timeout_ends_in_s", "exits_in_s"),
    [(25, 24, 25), (25, 0, 3), (25, -10, 0.5), (0, 0, 0.5)],
)
def test_slow_calls_get_the_time_until_the_supervisor_would_kill_the_process(
    monkeypatch, timeout_s, timeout_ends_in_s, exits_in_s
):
    ledger = SimpleNamespace(threads_until_s=100 + timeout_ends_in_s)
    call = SimpleNamespace(pool=object(), attempt=SimpleNamespace(ledger=ledger))
    threading = Mock()
    monkeypatch.setattr(worker_exit, "abandoned_calls", lambda _: [call])
    monkeypatch.setattr(worker_exit, "monotonic", lambda: 100)
    monkeypatch.setattr(worker_exit, "threading", threading)
    worker_exit.limit_exit(timeout_s)
    assert threading.Timer.call_args.args[0] == exits_in_s
