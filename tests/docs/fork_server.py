"""An `awa` for the shell blocks that imports the package only once.

The imports take most of a short command's time. So a server does them, and forks for each command.
The fork gets the arguments, the environment, the folder and the standard streams of its caller.
"""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

# Python reads these when it starts.
ENVIRONMENT = {"LC_ALL": "C.UTF-8", "TZ": "UTC", "PYTHONUNBUFFERED": "1"}
PRELOADED = (
    *("migrate", "doctor", "enqueue", "job", "why", "bulk", "rule"),
    *("queue", "dlq", "cron", "workflow", "release", "events"),
)
CALLER = """
import json, os, socket, sys
with socket.socket(socket.AF_UNIX) as server:
    server.connect(os.path.join(os.path.dirname(__file__), "socket"))
    socket.send_fds(server, [b"."], [0, 1, 2])
    server.sendall(json.dumps([sys.argv, dict(os.environ), os.getcwd()]).encode())
    server.shutdown(socket.SHUT_WR)
    sys.exit(int(server.recv(8)))
"""


@contextmanager
def fork_server(variables: Mapping[str, str]) -> Iterator[Path]:
    """Run the server with these environment variables, and yield the folder of its `awa`."""
    with tempfile.TemporaryDirectory() as name, socket.socket(socket.AF_UNIX) as listener:
        folder = Path(name)
        (folder / "caller.py").write_text(CALLER)
        (folder / "awa").write_text(
            f'#!/bin/sh\nexec "{sys.executable}" -IS "{name}/caller.py" "$@"'
        )
        (folder / "awa").chmod(0o755)
        listener.bind(str(folder / "socket"))
        listener.listen()
        command = [sys.executable, "-P", __file__]
        with subprocess.Popen(
            command,
            stdin=listener.fileno(),
            env={**ENVIRONMENT, **variables},
            start_new_session=True,
        ) as server:
            try:
                yield folder
            finally:
                os.killpg(server.pid, signal.SIGKILL)


def serve() -> int:
    """Accept callers on stdin. Only the forks return, with the exit code of their command."""
    from awa.__main__ import main
    from awa.apps.commands.table import Commands

    # A command is imported when it is first looked up.
    commands = Commands().commands
    for name in PRELOADED:
        commands[name]
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.socket(fileno=os.dup(0)) as listener:
        while True:
            caller, _ = listener.accept()
            if not os.fork():
                break
            caller.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    with caller:
        # This process stays to report the exit code.
        if command := os.fork():
            caller.sendall(b"%d" % os.waitstatus_to_exitcode(os.waitpid(command, 0)[1]))
            os._exit(0)
        _take_the_place_of(caller)
    return main()


def _take_the_place_of(caller: socket.socket) -> None:
    for number, stream in enumerate(socket.recv_fds(caller, 1, 3)[1]):
        os.dup2(stream, number)
        os.close(stream)
    with caller.makefile() as request:
        sys.argv[:], environment, folder = json.load(request)
    sys.argv[0] = str(Path(sys.argv[0]).with_name("awa"))  # the program on the PATH
    os.environ.update(environment)
    os.chdir(folder)
    # The old objects remember whether their streams were files.
    sys.stdin = os.fdopen(0, closefd=False)
    sys.stdout, sys.stderr = (os.fdopen(number, "w", 1, closefd=False) for number in (1, 2))


if __name__ == "__main__":
    sys.exit(serve())
