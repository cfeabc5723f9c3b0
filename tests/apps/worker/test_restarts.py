"""The tasks of a worker are started again after an unexpected error."""

import pytest

from awa.apps.worker import runtime


@pytest.mark.parametrize("problem", [RuntimeError("odd"), SystemExit("odd")])
async def test_task_is_logged_and_restarted_after_any_exception(
    problem: BaseException, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runtime, "RESTART_S", 0)
    problems = [problem]

    async def run() -> None:
        if problems:
            raise problems.pop()

    await runtime._kept_alive("queue default", run)
    assert "queue default failed unexpectedly" in caplog.text
