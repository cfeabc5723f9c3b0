"""As the first process of a container, the supervisor removes the orphans that it inherits."""

import subprocess
import sys

import pytest

PROGRAM = """
import os
from awa.apps.supervisor.process import reap_orphans

def ended_child():
    if not (pid := os.fork()):
        os._exit(7)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    return pid

orphan, worker = ended_child(), ended_child()
reap_orphans({worker})
pid, status = os.wait()
assert (pid, os.waitstatus_to_exitcode(status)) == (worker, 7)
reap_orphans(())
"""


@pytest.mark.skipif(sys.platform != "linux", reason="containers run Linux; macOS lacks os.waitid")
def test_orphans_are_removed_and_workers_keep_their_exit_code() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)
