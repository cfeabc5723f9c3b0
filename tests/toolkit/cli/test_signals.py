"""SIGTERM has the same effect as Ctrl-C, even if Ctrl-C is ignored."""

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, signal, sys
from awa.toolkit.cli.signals import take_sigterm_for_ctrl_c

if sys.argv[1] == "ignored":
    signal.signal(signal.SIGINT, signal.SIG_IGN)
take_sigterm_for_ctrl_c()

async def main():
    try:
        print("running", flush=True)
        for _ in range(60):  # a signal just before the loop sleeps is handled when it wakes
            await asyncio.sleep(1)
    finally:
        print("cleaned up", flush=True)

try:
    asyncio.run(main())
except KeyboardInterrupt:
    sys.exit(130)
"""


@pytest.mark.parametrize("ctrl_c", ["handled", "ignored"])
def test_sigterm_runs_the_cleanup_of_a_program(ctrl_c: str) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, ctrl_c], stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "running\n"
        process.send_signal(signal.SIGTERM)
        rest, _ = process.communicate(timeout=60)
    assert rest == "cleaned up\n"
    assert process.returncode == 130
