"""A primary server with a streaming standby, and the ways in which they fail."""

import os
import select
import shutil
import signal
import time
from contextlib import ExitStack, contextmanager, suppress

import psycopg

from awa.embedded.account import choose_account
from awa.embedded.relocate import reachable_binaries
from awa.embedded.temporary import memory_base, temporary_server
from tests.fixtures.waiting import until

# `commit_delay`, with which `stall_disk` catches a backend, needs `fsync`.
SETTINGS = {
    "fsync": "on",
    "autovacuum": "off",
    "wal_buffers": "16MB",
    "max_connections": "200",
    "commit_siblings": "0",
}
COMMIT_DELAY_S = 0.1
WRITE_WAL = b"SELECT pg_logical_emit_message(true, 'test', '')"


def query(server, statement, *params):
    """Return the rows of a statement."""
    with psycopg.connect(server.url(), autocommit=True) as conn:
        cursor = conn.execute(statement, params or None)
        return cursor.fetchall() if cursor.description is not None else []


def copy_cluster(source, target):
    """Make a stopped server the standby of another."""
    account = choose_account()
    folder = target.data_dir / "pgdata"
    shutil.rmtree(folder)
    folder.mkdir(mode=0o700)
    account.own(folder)
    program = reachable_binaries(source.binaries, account).program("pg_basebackup")
    options = ("--write-recovery-conf", "--checkpoint=fast", "--no-sync")
    copied = account.run(
        [program, f"--dbname={source.url()}", f"--pgdata={folder}", *options], folder
    )
    assert copied.returncode == 0, copied.stderr


@contextmanager
def cluster(binaries, replication=None):
    """Start a primary. It has a standby if `replication` is "sync" or "async"."""
    with ExitStack() as stack:

        def start():
            server = temporary_server(settings=SETTINGS, binaries=binaries, base=memory_base())
            return stack.enter_context(server)

        servers = Cluster(start())
        if replication is not None:
            servers.add_standby(start(), replication)
        stack.callback(servers.resume)
        yield servers


class Cluster:
    """The servers of one test."""

    def __init__(self, primary):
        self.primary = primary
        self.standby = None
        self._stopped_pid = None

    def url(self):
        """Return the URL of the current primary."""
        return self.primary.url()

    def add_standby(self, standby, replication):
        self.standby = standby
        standby.halt()
        copy_cluster(self.primary, standby)
        standby.restart()
        if replication == "sync":
            query(self.primary, "ALTER SYSTEM SET synchronous_standby_names = '*'")
            query(self.primary, "SELECT pg_reload_conf()")
        is_streaming = "SELECT FROM pg_stat_replication WHERE sync_state = %s"
        until(lambda: query(self.primary, is_streaming, replication))

    def cut_off_standby(self):
        """Stop the replication. The standby has everything that was flushed before this call."""
        [(flushed,)] = query(self.primary, "SELECT pg_current_wal_flush_lsn()::text")
        caught_up = "SELECT pid FROM pg_stat_replication WHERE flush_lsn >= %s::pg_lsn"
        [(sender,)] = until(lambda: query(self.primary, caught_up, flushed))
        self._stop(sender)

    def waiting_for_standby(self):
        """Return the server processes whose commit waits for the standby."""
        waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        return [pid for (pid,) in query(self.primary, waiting)]

    def stall_disk(self):
        """Keep all further WAL in the server's memory, where a crash loses it."""
        until(self._stop_holder_of_wal_lock)

    def _stop_holder_of_wal_lock(self):
        """Stop a backend during its `commit_delay`, when nobody else can write WAL to the disk."""
        url = self.primary.url()
        with ExitStack() as stack:
            holder, other = (psycopg.connect(url, autocommit=True) for _ in range(2))
            stack.callback(holder.close)
            stack.callback(other.close)
            holder.execute(f"SET commit_delay = {COMMIT_DELAY_S * 1e6:.0f}")
            holder.pgconn.send_query(WRITE_WAL)
            time.sleep(COMMIT_DELAY_S / 2)
            self._stop(holder.info.backend_pid)
            other.pgconn.send_query(WRITE_WAL)
            responses, _, _ = select.select([holder, other], [], [], 5 * COMMIT_DELAY_S)
        if responses:
            self.resume()
        return not responses

    def crash(self):
        """End the primary without writing or sending any more WAL."""
        os.kill(self.primary.pid, signal.SIGQUIT)
        self._release(signal.SIGKILL)
        self.primary.halt("immediate")

    def promote(self):
        query(self.standby, "SELECT pg_promote()")
        self.primary = self.standby
        self.standby = None

    def resume(self):
        """End `cut_off_standby` or `stall_disk`."""
        self._release(signal.SIGCONT)

    def _stop(self, pid):
        self._stopped_pid = pid
        os.kill(pid, signal.SIGSTOP)

    def _release(self, signal_number):
        if self._stopped_pid is not None:
            with suppress(ProcessLookupError):
                os.kill(self._stopped_pid, signal_number)
            self._stopped_pid = None
