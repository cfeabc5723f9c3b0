"""Start, configure, connect to and stop an embedded server."""

import re
import signal
import socket
import stat
from pathlib import Path

import psutil
import psycopg
import pytest

from awa.core.errors import AwaError
from awa.embedded.pidfile import is_alive
from awa.embedded.postgres import start_server
from awa.embedded.temporary import STOP_TIMEOUT_S
from tests.embedded.helpers import QUICK, ask, run
from tests.fixtures.waiting import until


def test_server_runs_during_the_block(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK) as server:
        pid = server.pid
        assert pid is not None
        assert ask(server, "SELECT 1") == 1
    assert not is_alive(pid)
    assert server.pid is None
    assert not list(data_dir.glob("socket/.s.PGSQL.*"))


def test_data_survives_a_restart(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK) as server:
        run(server, "CREATE TABLE kept AS SELECT 42 AS n")
    with start_server(data_dir, settings=QUICK) as server:
        assert ask(server, "SELECT n FROM kept") == 42


def test_database_uses_utf8_and_sorts_by_code_point(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK) as server:
        assert ask(server, "SHOW server_encoding") == "UTF8"
        assert ask(server, "SELECT 'Z' < 'a' AND 'z' < 'ä'") is True


def test_given_settings_override_the_defaults(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK | {"work_mem": "7MB"}) as server:
        assert ask(server, "SHOW work_mem") == "7MB"
        assert ask(server, "SHOW shared_buffers") == "16MB"
        assert ask(server, "SHOW jit") == "off"


def test_toast_uses_lz4_if_available(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK) as server:
        has_lz4 = ask(
            server,
            "SELECT 'lz4' = ANY(enumvals) FROM pg_settings WHERE name = "
            "'default_toast_compression'",
        )
        expected = "lz4" if has_lz4 else "pglz"
        assert ask(server, "SHOW default_toast_compression") == expected


def test_managed_settings_are_rejected(data_dir: Path) -> None:
    with pytest.raises(AwaError, match="port"):
        start_server(data_dir, settings={"port": "1"})
    assert not data_dir.exists()


def test_failed_start_reports_the_reason(data_dir: Path) -> None:
    with pytest.raises(AwaError, match=r"invalid value .*shared_buffers"):
        start_server(data_dir, settings={"shared_buffers": "banana"})
    with start_server(data_dir, settings=QUICK) as server:
        assert ask(server, "SELECT 1") == 1


def test_server_can_be_stopped_twice_and_immediately(data_dir: Path) -> None:
    server = start_server(data_dir, settings=QUICK)
    server.stop("immediate")
    server.stop()
    assert server.pid is None


def test_fast_stop_does_not_wait_for_open_connections(data_dir: Path) -> None:
    server = start_server(data_dir, settings=QUICK)
    with psycopg.connect(server.url()) as conn:
        conn.execute("SELECT 1")
        server.stop()
        with pytest.raises(psycopg.OperationalError):
            conn.execute("SELECT 1")


@pytest.mark.long
def test_silent_client_that_connects_during_a_stop_does_not_prevent_it(data_dir, pg_binaries):
    with (
        start_server(data_dir, settings=QUICK, binaries=pg_binaries) as server,
        psycopg.connect(server.url()) as conn,
        socket.socket(socket.AF_UNIX) as silent,
    ):
        postmaster, backend = psutil.Process(server.pid), psutil.Process(conn.info.backend_pid)
        # The server accepts connections until its last backend has ended.
        backend.suspend()
        until(lambda: backend.status() == psutil.STATUS_STOPPED)
        postmaster.send_signal(signal.SIGQUIT)
        until(lambda: postmaster.children() == [backend])
        silent.connect(f"{conn.info.host}/.s.PGSQL.{conn.info.port}")
        until(lambda: set(postmaster.children()) - {backend})
        backend.kill()

        server.halt("immediate", STOP_TIMEOUT_S)
        assert server.pid is None


def test_url_is_the_same_after_a_restart(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK) as server:
        url, first = server.url(), server.pid
        server.restart("immediate")
        assert server.pid != first
        assert ask(url, "SELECT 1") == 1
        server.halt()
        with pytest.raises(psycopg.OperationalError):
            ask(url, "SELECT 1")
        server.restart()
        assert ask(url, "SELECT 1") == 1


def test_server_without_a_port_does_not_listen_on_tcp(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK) as server:
        assert ask(server, "SHOW listen_addresses") == ""
        with pytest.raises(AwaError, match="tcp_port"):
            server.tcp_url()


def test_tcp_connections_need_the_generated_password(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK, tcp_port=0) as server:
        assert ask(server.tcp_url(), "SELECT 1") == 1
        password = (data_dir / "password").read_text()
        with pytest.raises(psycopg.OperationalError, match="password"):
            ask(server.tcp_url().replace(password, "wrong"), "SELECT 1")
    assert stat.S_IMODE((data_dir / "password").stat().st_mode) == 0o600


def test_data_folder_with_a_long_path_works(place: Path) -> None:
    data_dir = place.joinpath(*["deep" * 10] * 5)
    with start_server(data_dir, settings=QUICK) as server:
        assert ask(server, "SELECT 1") == 1
        outside = (data_dir / "socket").readlink()
        assert len(str(outside)) < 60
    assert not outside.exists()


def test_folder_with_other_files_is_rejected_and_unchanged(data_dir: Path) -> None:
    data_dir.mkdir(mode=0o750)
    (data_dir / "thesis.txt").write_text("years of work")
    with pytest.raises(AwaError, match=re.escape(f"{data_dir} ")):
        start_server(data_dir)
    assert [path.name for path in data_dir.iterdir()] == ["thesis.txt"]
    assert stat.S_IMODE(data_dir.stat().st_mode) == 0o750


def test_data_of_another_major_version_is_rejected_with_a_hint(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK):
        pass
    (data_dir / "pgdata" / "PG_VERSION").write_text("12\n")
    with pytest.raises(AwaError, match="PostgreSQL 12"):
        start_server(data_dir)


def test_incomplete_cluster_is_created_again(data_dir: Path) -> None:
    leftover = data_dir / "pgdata.new" / "base"
    leftover.mkdir(parents=True)
    (data_dir / "lock").touch()
    with start_server(data_dir, settings=QUICK) as server:
        assert ask(server, "SELECT 1") == 1
    assert not (data_dir / "pgdata.new").exists()
