"""Links in the documentation work, and the files and tests that it mentions exist."""

import re
from pathlib import Path

import pytest

from tests.conventions.walk import ROOT
from tests.docs.pages import anchors, links, name_of, pages

TEST = re.compile(r"`(?P<file>tests/[\w/]+(?:\.py)?)(?:::(?P<name>\w+))?`")
SOURCE = re.compile(r"`(?P<path>(?:src|docs|tests|bench)/[\w./-]*\w)`")


@pytest.mark.parametrize("page", pages(), ids=name_of)
def test_links_resolve(page: Path) -> None:
    dead = []
    for target in links(page):
        if re.match(r"[a-z]+:", target):
            continue
        path, _, anchor = target.partition("#")
        other = (page.parent / path).resolve() if path else page
        if not other.exists() or (anchor and anchor not in anchors(other)):
            dead.append(target)
    assert dead == []


@pytest.mark.parametrize("page", pages(), ids=name_of)
def test_mentioned_files_exist(page: Path) -> None:
    named = {found["path"] for found in SOURCE.finditer(page.read_text())}
    # A recipe uses NNNN in the name of an example file.
    named = {path for path in named if "NNNN" not in path}
    assert [path for path in sorted(named) if not (ROOT / path).exists()] == []


@pytest.mark.parametrize("page", pages(), ids=name_of)
def test_mentioned_tests_exist(page: Path) -> None:
    missing = []
    for found in TEST.finditer(page.read_text()):
        file = ROOT / found["file"]
        if not file.exists() or (found["name"] and f"def {found['name']}(" not in file.read_text()):
            missing.append(found.group())
    assert missing == []


def test_decisions_name_their_alternatives() -> None:
    decisions = [
        section
        for page in (ROOT / "docs/internals").glob("*.md")
        if page.name not in ("README.md", "engine.md", "schema.md", "releasing.md")
        for section in page.read_text().split("\n## ")[1:]
    ]
    assert decisions
    assert [one.partition("\n")[0] for one in decisions if "Rejected alternatives" not in one] == []


def test_map_of_the_tests_names_every_folder() -> None:
    folders = {path.relative_to(ROOT).parts[1] for path in ROOT.glob("tests/*/**/*.py")}
    rows = re.findall(r"^\| `tests/(\w+)` \|", (ROOT / "tests/README.md").read_text(), re.M)
    assert sorted(rows) == sorted(folders)


def test_all_pages_can_be_reached_from_the_readme() -> None:
    reached, found = set(), [ROOT / "README.md"]
    while found:
        page = found.pop()
        if page in reached:
            continue
        reached.add(page)
        for target in links(page):
            if "://" in target:
                continue
            path = (page.parent / target.partition("#")[0]).resolve()
            # A link to a folder includes the pages in it.
            found += sorted(path.glob("*.md")) if path.is_dir() else [path]
        found = [path for path in found if path.suffix == ".md"]
    # README files next to the source need no link.
    lost = [name_of(page) for page in pages() if page not in reached and "src" not in page.parts]
    assert lost == []
