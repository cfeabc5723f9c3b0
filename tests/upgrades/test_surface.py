"""Everything that a release has offered to programs still exists."""

from tests.upgrades.surface import offered, stored


def test_nothing_that_was_released_is_gone(database_url):
    items = stored()
    assert {item.split()[0] for item in items} == {"python", "cli", "http", "sql", "env", "metric"}
    gone = sorted(items - offered(database_url))
    assert not gone, "keep these as deprecated aliases:\n" + "\n".join(gone)
