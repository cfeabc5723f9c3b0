"""The stored list of everything that a release offers to programs.

`python -m tests.upgrades.surface` adds the items of this version. It never removes one.
"""

from pathlib import Path

from awa.testing.databases import database, server_for_tests
from tests.upgrades.releases import ROOT, Version

STORED = Path(__file__).with_name("surface.txt")
DESCRIBE = Path(__file__).with_name("describe.py")


def offered(database_url: str) -> set[str]:
    """Return the items of this version, whose schema is in the database."""
    return set(Version(ROOT, database_url).run(str(DESCRIBE), str(ROOT)).splitlines())


def stored() -> set[str]:
    """Return the items of the list."""
    return set(STORED.read_text(encoding="utf-8").splitlines())


def renew() -> None:
    """Add the items that the list lacks."""
    with server_for_tests() as server_url, database(server_url) as url:
        Version(ROOT, url).migrate()
        items = stored() | offered(url)
    print(f"added {len(items - stored())} items to {STORED.relative_to(ROOT)}")
    STORED.write_text("".join(f"{item}\n" for item in sorted(items)), encoding="utf-8")


if __name__ == "__main__":
    renew()
