"""An older version of Awa and this one use the same schema, as during a deploy or a rollback."""

from collections.abc import Callable

import pytest

from tests.conftest import STORAGE
from tests.upgrades.releases import OLDER_COMMIT, PROGRAM, Version, check_out, newer

pytestmark = [pytest.mark.slow, pytest.mark.essential]

OnDatabase = Callable[[str], Version]


@pytest.fixture
def older() -> OnDatabase:
    """The older version."""
    return lambda url: Version(check_out(OLDER_COMMIT), url)


@pytest.mark.storage
def test_older_program_works_beside_a_newer_worker(older: OnDatabase, database_url: str) -> None:
    with newer(database_url).working():
        older(database_url).run(str(PROGRAM), "use")


@pytest.mark.long
def test_newer_program_works_beside_an_older_worker(older: OnDatabase, database_url: str) -> None:
    """The older worker is started after the migration, and runs maintenance.

    Bulk operations wait for a newer leader.
    """
    with older(database_url).working():
        newer(database_url).run(str(PROGRAM), "use-jobs")


@pytest.mark.long
def test_older_schema_can_be_migrated_while_programs_of_both_versions_use_it(
    older: OnDatabase, empty_database_url: str
) -> None:
    before, after = older(empty_database_url), newer(empty_database_url)
    before.migrate("--storage", STORAGE)
    with before.working():
        after.run(str(PROGRAM), "enqueue")
        after.migrate()
        assert before.migrate() == []
        assert after.migrate() == []
        after.run(str(PROGRAM), "use-jobs")
