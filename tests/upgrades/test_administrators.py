"""An administrator upgrades the database of a release, and its owner goes on using it."""

import pytest

from tests.conftest import STORAGE
from tests.fixtures.owners import team_of
from tests.upgrades.releases import (
    OLDER_COMMIT,
    PROGRAM,
    RELEASES,
    STABLE,
    Version,
    check_out,
    newer,
)

pytestmark = pytest.mark.slow


@pytest.fixture
def team(empty_database_url):
    with team_of(empty_database_url) as made:
        yield made


@pytest.mark.long
@pytest.mark.parametrize("is_superuser", [True, False])
@pytest.mark.parametrize("release", [RELEASES[0], *STABLE], ids=lambda commit: commit[:8])
def test_owner_keeps_the_schema_of_a_release(team, release, is_superuser):
    (database,) = team.run("SELECT current_database()")
    team.run(f"GRANT CREATE ON DATABASE {database} TO {team.owner}")  # for the first release
    Version(check_out(release), team.url_as(team.owner)).migrate("--storage", STORAGE)
    newer(team.url_as(None if is_superuser else team.first)).migrate()
    assert team.owners() == {team.owner}


def test_upgrade_repairs_what_an_administrator_left_with_1_1(team):
    """Afterwards, the programs of the last release work with restricted rights."""
    Version(check_out(STABLE[0]), team.url_as(team.owner)).migrate("--storage", STORAGE)
    team.run("SELECT awa.grant_role('{guest}', 'runtime')")
    Version(check_out(STABLE[1]), team.url_as(team.first)).migrate()
    assert team.owners() == {team.owner, team.first}
    newer(team.url).migrate()
    assert team.owners() == {team.owner}
    team.run("DROP ROLE {first}; CREATE ROLE {first}")  # nothing depends on the old login
    Version(check_out(OLDER_COMMIT), team.url_as(team.guest)).run(str(PROGRAM), "use-jobs")
