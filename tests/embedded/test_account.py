"""When started by root, the server runs as another user, and permissions above its data folder
don't change.
"""

import os
import shutil
import stat
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from awa.core.errors import AwaError
from awa.embedded import relocate
from awa.embedded.account import choose_account
from awa.embedded.binaries import PostgresBinaries, find_binaries
from awa.embedded.postgres import start_server
from awa.embedded.relocate import reachable_binaries
from tests.embedded.helpers import QUICK, ask

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="about running as root")


def modes_above(path: Path) -> list[tuple[Path, int, int, int]]:
    seen = [(parent, parent.stat()) for parent in path.parents]
    return [(parent, stat.S_IMODE(s.st_mode), s.st_uid, s.st_gid) for parent, s in seen]


@as_root
def test_server_does_not_run_as_root(data_dir: Path) -> None:
    before = modes_above(data_dir)
    with start_server(data_dir, settings=QUICK) as server:
        owner = psutil.Process(server.pid).uids().effective
        assert owner != 0
        assert (data_dir / "pgdata").stat().st_uid == owner
    assert modes_above(data_dir) == before


def test_cluster_and_socket_folders_are_private(data_dir: Path) -> None:
    with start_server(data_dir, settings=QUICK):
        for name in ("pgdata", "socket"):
            assert stat.S_IMODE((data_dir / name).stat().st_mode) == 0o700
        assert stat.S_IMODE((data_dir / "server.log").stat().st_mode) == 0o600
        assert stat.S_IMODE(data_dir.stat().st_mode) == (0o711 if os.geteuid() == 0 else 0o700)


@as_root
def test_inaccessible_parent_folder_is_reported_and_unchanged(place: Path) -> None:
    closed = place / "closed"
    closed.mkdir(mode=0o700)
    with pytest.raises(AwaError, match=f"{closed} ") as caught:
        start_server(closed / "inner" / "data")
    assert "/var/lib/awa" in str(caught.value.hint)
    assert stat.S_IMODE(closed.stat().st_mode) == 0o700


@pytest.mark.long
@as_root
def test_binaries_in_an_inaccessible_folder_are_copied_once(
    place: Path, data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (place / "cache").mkdir()
    monkeypatch.setattr(relocate, "CACHE_BASES", (place / "cache",))
    hidden = binaries_behind_a_closed_door(place / "closed")

    first = reachable_binaries(hidden, choose_account())
    again = reachable_binaries(hidden, choose_account())

    assert first == again
    assert first.bin_dir.is_relative_to(place / "cache")
    assert stat.S_IMODE((place / "closed").stat().st_mode) == 0o700
    with start_server(data_dir, settings=QUICK, binaries=hidden) as server:
        assert ask(server, "SELECT 1") == 1


def binaries_behind_a_closed_door(closed: Path) -> PostgresBinaries:
    real = find_binaries()
    if not real.trees:
        pytest.skip("the programs are those of the system")
    common = Path(os.path.commonpath([tree.parent for tree in real.trees]))
    for tree in real.trees:
        shutil.copytree(tree, closed / tree.relative_to(common), symlinks=True)
    closed.chmod(0o700)
    return replace(
        real,
        bin_dir=closed / real.bin_dir.relative_to(common),
        trees=tuple(closed / tree.relative_to(common) for tree in real.trees),
    )
