"""The pages and anchors that messages, docstrings and alerts name exist, for every release.

People read today's manual while they run an older release, whose texts can't be corrected.
"""

import os
import re
import subprocess

import pytest

from tests.conventions.walk import ROOT
from tests.docs.pages import anchors
from tests.upgrades.releases import RELEASES

# Only notes for contributors link to the other folders' pages, which may therefore move.
LINK = r"docs/((guide|reference)/[a-z0-9/_-]+\.md(#[a-z0-9_-]+)?|[a-z]+/schema\.sql)"
SHIPPED = ("src/awa", "deploy")


def is_dead(link: str) -> bool:
    path, _, anchor = link.partition("#")
    page = ROOT / path
    return not page.exists() or bool(anchor and anchor not in anchors(page))


def links_of(commit: str) -> set[str]:
    """Return the links in a release, except those of the READMEs beside its source."""
    command = ["git", "grep", "-ohIE", LINK, commit, "--", *SHIPPED, ":!*.md"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if found.returncode > 1 and os.environ.get("AWA_TEST_UPGRADES") != "required":
        pytest.skip(f"the release {commit[:12]} isn't in a git repository here")
    assert found.returncode == 0, found.stderr or "the release has no links"
    return set(found.stdout.split())


@pytest.mark.parametrize("commit", RELEASES, ids=lambda commit: commit[:8])
def test_links_of_a_release_resolve(commit: str) -> None:
    assert sorted(filter(is_dead, links_of(commit))) == []


def test_links_of_this_version_resolve() -> None:
    links = {
        found[0]
        for folder in SHIPPED
        for path in (ROOT / folder).rglob("*")
        if path.is_file() and path.suffix != ".pyc"
        for found in re.finditer(LINK, path.read_text(errors="replace"))
    }
    assert links
    assert sorted(filter(is_dead, links)) == []


def test_missing_page_or_anchor_counts_as_dead() -> None:
    assert is_dead("docs/guide/missing.md")
    assert is_dead("docs/guide/install.md#missing")
    assert not is_dead("docs/guide/install.md#install")
