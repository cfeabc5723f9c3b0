"""CI repeats a failed staging or a flaky test once, and nothing else."""

import os
import signal
import subprocess
import sys

import psutil
import pytest

from tests.conventions.walk import ROOT
from tests.fixtures import repeats, waiting
from tests.fixtures.waiting import InvariantBroken, StagingFailed, eventually, until

HEAD = """
import os, pathlib, pytest
from tests.fixtures.waiting import InvariantBroken, StagingFailed

def is_first_run():
    with pathlib.Path("runs").open("a") as runs:
        runs.write(os.environ["PYTEST_CURRENT_TEST"] + "\\n")
    return pathlib.Path("runs").read_text().count(os.environ["PYTEST_CURRENT_TEST"]) == 1

def test_steady():
    assert is_first_run()
"""
FLAKY = "@pytest.mark.flaky(reason='it is an example')\n"
BY_CHANCE = FLAKY + "def test_page():\n    assert not is_first_run(), 'the page was slow'"
SEVERAL = (
    FLAKY + "@pytest.mark.parametrize('n', range({}))\ndef test_page(n): assert not is_first_run()"
)
UNMARKED = "def test_jobs():\n    if is_first_run(): "
IN_TEARDOWN = """
@pytest.fixture
def page():
    yield
    assert not is_first_run()
@pytest.mark.flaky
def test_page(page): pass
"""


@pytest.fixture
def ci(tmp_path):
    """Run tests as CI does. Returns the exit status and the number of runs beside the steady one."""

    def run(tests, *options):
        (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = flaky")
        (tmp_path / "test_example.py").write_text(HEAD + tests)
        command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "--assert=plain", *options]
        status = subprocess.call(
            [sys.executable, ROOT / ".ci" / "repeat", *command],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        )
        return status, len((tmp_path / "runs").read_text().splitlines()) - 1

    return run


def test_chance_failure_is_repeated_alone_and_reported(ci, tmp_path):
    assert ci(BY_CHANCE) == (0, 2)
    report = (tmp_path / ".cache" / "repeated.txt").read_text()
    assert "REPEATED test_example.py::test_page\n" in report
    assert "the page was slow" in report


def test_ci_fails_for_a_test_that_fails_twice(ci):
    assert ci(FLAKY + "def test_page():\n    is_first_run()\n    assert False") == (1, 2)


def test_ci_fails_at_once_for_a_test_that_is_not_flaky(ci):
    assert ci(UNMARKED + "assert False") == (1, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("tests", "options", "status", "runs"),
    [
        pytest.param("", "", 0, 0, id="no failure"),
        pytest.param(SEVERAL.format(3), "-n1", 0, 6, id="three failures"),
        pytest.param(SEVERAL.format(4), "", 1, 4, id="four failures"),
        pytest.param(UNMARKED + "raise StagingFailed", "-n1", 0, 2, id="staging"),
        pytest.param(UNMARKED + "assert False\n" + BY_CHANCE, "-n1", 1, 2, id="final and flaky"),
        pytest.param(IN_TEARDOWN, "", 0, 2, id="teardown"),
        pytest.param(BY_CHANCE + "; pytest.skip()", "", 1, 2, id="skipped the second time"),
        pytest.param(BY_CHANCE, "-x", 1, 1, id="stopped early"),
        pytest.param("def test_page(): is_first_run() and os._exit(1)", "-n1", 1, 1, id="crash"),
    ],
)
def test_outcome_of_a_run(ci, tests, options, status, runs):
    assert ci(tests, *options.split()) == (status, runs)


@pytest.mark.long
def test_error_in_collection_is_final(ci, tmp_path):
    (tmp_path / "test_broken.py").write_text("import nothing_of_this_name")
    assert ci(BY_CHANCE, "-n1") == (1, 1)


def after(first, second):
    second.__context__ = first
    return second


@pytest.mark.parametrize(
    ("error", "is_final", "is_final_if_flaky"),
    [
        (StagingFailed(), False, False),
        (ExceptionGroup("", [StagingFailed()]), False, False),
        (AssertionError(), True, False),
        (TimeoutError(), True, False),
        (after(AssertionError(), StagingFailed()), True, False),
        (InvariantBroken(), True, True),
        (after(InvariantBroken(), OSError()), True, True),
        (ExceptionGroup("", [StagingFailed(), InvariantBroken()]), True, True),
    ],
)
def test_which_errors_are_final(error, is_final, is_final_if_flaky):
    assert bool(repeats.why_final(error, is_flaky=False)) is is_final
    assert bool(repeats.why_final(error, is_flaky=True)) is is_final_if_flaky


@pytest.mark.parametrize(("invariant", "error"), [(False, StagingFailed), (True, InvariantBroken)])
async def test_timeout_of_a_wait_says_what_failed(monkeypatch, invariant, error):
    monkeypatch.setattr(waiting, "WAIT_S", 0.0)
    with pytest.raises(error):
        until(list, invariant=invariant)
    with pytest.raises(error):
        await eventually(list, invariant=invariant)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_stopped_process_continues_when_the_pauses_are_interrupted(number):
    pausing = "import sys, psutil; from tests.fixtures.pauses import pause\n"
    pausing += "pause(psutil.Process(int(sys.argv[1])), 0.5)"
    with (
        psutil.Popen(["cat"], stdin=subprocess.PIPE) as stopped,
        subprocess.Popen([sys.executable, "-c", pausing, str(stopped.pid)], cwd=ROOT) as pauses,
    ):
        until(lambda: stopped.status() == psutil.STATUS_STOPPED or pauses.poll() is not None)
        pauses.send_signal(number)
        pauses.wait()
        status = stopped.status()
        stopped.kill()
    assert status != psutil.STATUS_STOPPED
