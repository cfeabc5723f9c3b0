"""Each exception of `make compat` names an example of the last release, and its upgrade step."""

import re

import pytest

from tests.upgrades.compat import Difference, differences, manual, upgraded
from tests.upgrades.releases import OLDER_COMMIT, ROOT, check_out


@pytest.fixture
def _history() -> None:
    check_out(OLDER_COMMIT)  # skips the test without the Git history


def upgrade_steps(changelog: str) -> set[str]:
    """Return the names of the upgrade steps in the changelog's newest release."""
    newest = changelog.split("\n## ")[1]
    sections = [part for part in newest.split("\n### ") if part.startswith("Upgrade from")]
    return set(re.findall(r"(?m)^\| \*\*(.+?)\*\* \|", "\n".join(sections)))


def changed_examples(difference: Difference) -> list[str]:
    blocks = manual().get(difference.page, [])
    running = [block for block in blocks if block.verb not in ("not", "output")]
    return [str(block) for block in running if upgraded(block, [difference]) != block]


def test_each_exception_cites_an_upgrade_step() -> None:
    steps = upgrade_steps((ROOT / "CHANGELOG.md").read_text())
    assert [difference for difference in differences() if difference.step not in steps] == []


@pytest.mark.usefixtures("_history")
def test_each_exception_changes_one_example() -> None:
    changed = {difference: changed_examples(difference) for difference in differences()}
    assert {difference: found for difference, found in changed.items() if len(found) != 1} == {}


def test_only_upgrade_steps_of_the_newest_release_count() -> None:
    release = "\n## {0}\n\n### Upgrade from 1\n\n| **{0}** | a |\n\n### Fixed\n\n| **Fix** | b |\n"
    assert upgrade_steps("# Changelog\n" + release.format("New") + release.format("Old")) == {"New"}


@pytest.mark.usefixtures("_history")
def test_exception_applies_only_to_its_text_and_page() -> None:
    assert changed_examples(Difference("README.md", "", "import awa", ""))
    assert not changed_examples(Difference("README.md", "", "no such text", ""))
    assert not changed_examples(Difference("docs/missing.md", "", "import awa", ""))
