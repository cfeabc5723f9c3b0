"""`awa storage` shows the storage engine and converts it after a confirmation."""

from tests.fixtures.commands import Awa
from tests.fixtures.suggestions import suggested


def test_storage_is_shown(awa: Awa) -> None:
    assert "lanes" in awa("storage", "status").out
    found = awa("--json", "storage", "status").document
    assert (found["storage"], found["rows_about"]) == ("lanes", 0)
    refused = awa("--json", "storage", "convert", "--yes")
    assert (refused.code, refused.error["code"]) == (4, "conflict")


def test_canonical_storage_is_converted_after_confirmation(
    bare: Awa, empty_database_url: str
) -> None:
    there = ("--database-url", empty_database_url)
    assert "Created" in bare(*there, "migrate", "--storage", "canonical").out
    other = bare(*there, "migrate", "--storage", "lanes")
    assert other.code == 2
    assert ("canonical" in other.err, "lanes" in other.err) == (True, True)
    assert suggested(other.err) == [*there, "storage", "convert"]
    bare(*there, "enqueue", "--kind", "send", "--repeat", "25")
    status = bare(*there, "storage", "status").out
    assert "canonical" in status
    assert " 0 rows" not in status
    assert bare(*there, "storage", "convert").code == 4
    done = bare(*there, "storage", "convert", "--yes")
    assert (done.code, "25 jobs" in done.out) == (0, True)
    assert bare(*there, "--json", "storage", "status").document["storage"] == "lanes"
    assert bare(*there, "--json", "migrate").document["applied"] == []
