"""A pytest plugin that records what each test reaches and costs: `-p tests.selection.recording`.

Each result is appended to a file in FOLDER at once, and a later run leaves out the tests that have
passed. So an interrupted recording continues. Delete the folder to begin again.
"""

import json
import os
import sys
import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.fixtures import copies

FOLDER = Path(__file__).parents[2] / ".cache" / "selection"
# The name of the result that has the lines which run while pytest imports the tests.
COLLECTION = "collection"
MARKERS = ("long", "browser", "slow")


def read_results() -> dict[str, dict]:
    """Return the last result of each test."""
    paths = sorted(FOLDER.glob("*.jsonl"))
    # The last line of an interrupted run may be incomplete.
    results = (json.loads(line) for path in paths for line in path.read_text().split("\n")[:-1])
    return {result["test"]: result for result in results}


def pytest_configure(config: pytest.Config) -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(config.workerinput["recorded"]))


def pytest_configure_node(node) -> None:
    """Tell each test process which tests to leave out, so that all of them collect the same."""
    node.workerinput["recorded"] = [
        test for test, result in read_results().items() if result["outcome"] == "passed"
    ]


class Recorder:
    """The recording of one test process."""

    def __init__(self, recorded: list[str]) -> None:
        self._recorded = set(recorded)
        self._results = FOLDER / f"{int(time.time())}-{os.getpid()}.jsonl"
        self._program_lines = self._results.with_suffix(".lines")
        self._program_lines.touch()
        self._shared_costs: dict[str, tuple[float, float]] = {}
        self._outcome = "passed"
        self._tracing = sys.modules["awa_tracing"]
        self._tracing.own_pid = os.getpid()
        self._tracing.start(str(self._program_lines))
        os.environ["TEST_LINES"] = str(self._program_lines)
        self._functions: set[str] = set()
        copies.function_watchers.append(self._functions.update)

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if item.nodeid not in self._recorded]
        self._write(COLLECTION)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        """Measure the fixtures that tests share apart from the test that needs them first."""
        if fixturedef.scope == "function":
            return (yield)
        before = _clocks()
        try:
            return (yield)
        finally:
            self._shared_costs[_name_of(fixturedef)] = _since(before)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed and self._outcome != "failed":
            self._outcome = report.outcome

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Function):
        self._shared_costs, self._outcome = {}, "passed"
        self._functions.clear()
        sys.monitoring.restart_events()
        before = _clocks()
        ran = yield
        cpu_s, wall_s = _since(before)
        fixtures = (last for *_, last in item._fixtureinfo.name2fixturedefs.values())
        self._write(
            item.nodeid,
            cpu_s=cpu_s - sum(cpu_s for cpu_s, _ in self._shared_costs.values()),
            wall_s=wall_s - sum(wall_s for _, wall_s in self._shared_costs.values()),
            shared=[_name_of(fixture) for fixture in fixtures if fixture.scope != "function"],
            shared_costs=self._shared_costs,
            markers=[name for name in MARKERS if item.get_closest_marker(name)],
            functions=sorted(self._functions),
        )
        return ran

    def _write(self, test: str, **result) -> None:
        own_lines, self._tracing.own_lines = self._tracing.own_lines, set()
        program_lines = set(self._program_lines.read_text().split()) - own_lines
        self._program_lines.write_text("")
        result |= {"own_lines": list(own_lines), "program_lines": list(program_lines)}
        with self._results.open("a") as results:
            results.write(json.dumps({"test": test, "outcome": self._outcome, **result}) + "\n")


def _name_of(fixture) -> str:
    return f"{fixture.baseid}::{fixture.argname}"


def _clocks() -> tuple[float, float]:
    """Return the CPU time of this process with its programs and servers, and the time."""
    cpu_s = time.process_time() + sum(os.times()[2:4])
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            cpu_s += sum(process.cpu_times()[:4])
    return cpu_s, time.monotonic()


def _since(before: tuple[float, float]) -> tuple[float, float]:
    cpu_s, wall_s = _clocks()
    return round(cpu_s - before[0], 3), round(wall_s - before[1], 3)
