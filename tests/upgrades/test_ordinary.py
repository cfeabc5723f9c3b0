"""Ordinary programs give the results that they gave on each older release."""

import json
from pathlib import Path

import pytest

from tests.upgrades.releases import RELEASES, ROOT, Version, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]

PROGRAMS = str(Path(__file__).with_name("ordinary.py"))
# For each program, the first release that has its features.
SINCE = {
    **dict.fromkeys(("tasks", "arguments", "options", "schedules", "operations"), RELEASES[0]),
    "function_tasks": RELEASES[1],
    "rules": RELEASES[2],
    "command_line": RELEASES[3],
    "short_forms": RELEASES[3],
    "literal_input": RELEASES[3],
}
# Programs with input that these releases refused by mistake.
BROKEN_IN = dict.fromkeys(("short_forms", "literal_input"), RELEASES[4:6])


@pytest.fixture(scope="module")
def results(databases):
    with databases.migrated() as url:
        return json.loads(Version(ROOT, url).run(PROGRAMS, *SINCE))


@pytest.mark.parametrize("release", RELEASES, ids=lambda commit: commit[:8])
def test_programs_give_the_results_of_an_older_release(release, results, empty_database_url):
    known = RELEASES[: RELEASES.index(release) + 1]
    names = [name for name in SINCE if SINCE[name] in known]
    names = [name for name in names if release not in BROKEN_IN.get(name, ())]
    older = json.loads(Version(check_out(release), empty_database_url).run(PROGRAMS, *names))
    assert {name: results[name] for name in names} == older
