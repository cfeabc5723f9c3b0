"""Load a time zone from the system's files or from the package tzdata, whichever is newer.

`ZoneInfo` prefers the system's files, and the files of a container image can be years old.
"""

import re
import zoneinfo
from functools import lru_cache
from importlib.resources import files
from pathlib import Path
from typing import Final
from zoneinfo import ZoneInfo

CACHED_MAX_ZONES: Final = 1_000
# The files that begin with the release of a folder, such as 2026b. macOS has the second.
_VERSION_FILES: Final = ("tzdata.zi", "+VERSION")
_VERSION: Final = re.compile(rb"(?:# version )?(\d{4}[a-z]+)")


def load_zone(name: str) -> ZoneInfo:
    """Return a zone. Raises what `ZoneInfo` raises."""
    return _newest(name, zoneinfo.TZPATH)


@lru_cache(maxsize=CACHED_MAX_ZONES)
def _newest(name: str, folders: tuple[str, ...]) -> ZoneInfo:
    zone = ZoneInfo.no_cache(name)  # first, because it refuses names that leave the folder
    folder = next((Path(path) for path in folders if Path(path, name).is_file()), None)
    if folder is None or (version := _version_of(folder)) is None:
        return zone
    try:
        import tzdata  # type: ignore[import-untyped]
    except ImportError:  # distributions that package Awa leave it out
        return zone
    packaged = files(tzdata) / "zoneinfo" / name
    if version >= tzdata.IANA_VERSION or not packaged.is_file():
        return zone
    with packaged.open("rb") as file:
        return ZoneInfo.from_file(file, key=name)


def _version_of(folder: Path) -> str | None:
    for path in filter(Path.is_file, (folder / name for name in _VERSION_FILES)):
        with path.open("rb") as file:
            if version := _VERSION.match(file.readline()):
                return version[1].decode()
    return None
