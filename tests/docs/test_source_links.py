"""The pages and anchors that messages, docstrings and alerts name exist."""

import re

from tests.conventions.walk import ROOT
from tests.docs.pages import anchors

# Only notes for contributors link to the other folders' pages, which may therefore move.
LINK = r"docs/((guide|reference)/[a-z0-9/_-]+\.md(#[a-z0-9_-]+)?|[a-z]+/schema\.sql)"
SHIPPED = ("src/awa", "deploy")


def is_dead(link: str) -> bool:
    path, _, anchor = link.partition("#")
    page = ROOT / path
    return not page.exists() or bool(anchor and anchor not in anchors(page))


def test_links_in_shipped_files_resolve() -> None:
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
