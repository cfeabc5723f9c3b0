"""Parse the documentation: headings, links and code blocks.

A comment before a code block controls how the tests run it:

    <!-- run: not, it needs a terminal -->     skip the block. The reason is required.
    <!-- run: save app.py -->                  save the block as a file for later blocks
    <!-- run: background until Working on -->  start it, wait for this output, stop it at the end
    <!-- run: exit 3 -->                       expect this exit code
    <!-- run: output -->                       before a `text` block: output of the previous block
    <!-- run: output until First; from Sub --> the same, but only these ranges of lines

`outputs.py` compares and renews outputs. This comment needs no block, and hides the preparation:

    <!-- run: given schema, jobs 20 failed --> call these functions of `situations.py`

In a shell block, OPERATION_ID and RULE_ID stand for the ids of the latest operation and rule, and
WORKFLOW_ID for the latest workflow that is not a child.

In the README, an `awa` command inside a sentence runs too, like a shell block at that place.
"""

import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests.conventions.walk import ROOT

FENCE = re.compile(r"^(?P<indent> *)```(?P<language>\w*)\s*$")
DIRECTIVE = re.compile(r"<!--\s*run:\s*(?P<words>.*?)\s*-->")
INLINE_COMMAND = re.compile(r"`(awa [^`]+)`")
HEADING = re.compile(r"^#{1,6}\s+(?P<title>.*)$")
LINK = re.compile(r"(?<!!)\[[^\]\n]*\]\((?P<target>[^)\s]+)\)")


@dataclass(frozen=True, slots=True)
class Block:
    """A code block. `words` is the text of the comment before it."""

    page: str
    line: int
    language: str
    text: str
    words: str

    @property
    def verb(self) -> str:
        """The first word of the comment, without a comma."""
        return self.words.partition(" ")[0].rstrip(",")

    @property
    def rest(self) -> str:
        """The comment without its first word."""
        return self.words.partition(" ")[2].strip()

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


@cache
def pages() -> tuple[Path, ...]:
    """Return all pages of the documentation."""
    top = sorted(ROOT.glob("*.md"))
    source = sorted((ROOT / "src").rglob("README.md"))
    readmes = (*sorted(ROOT.glob("bench/*.md")), ROOT / "tests/README.md")
    return (*top, *readmes, *sorted((ROOT / "docs").rglob("*.md")), *source)


def name_of(page: Path) -> str:
    """Return the page's path relative to the project."""
    return str(page.relative_to(ROOT))


def text_of(*names: str) -> str:
    """Return the text of these pages."""
    return "\n".join((ROOT / name).read_text() for name in names)


def spans(name: str) -> set[str]:
    """Return the contents of the code spans of a page."""
    return set(re.findall(r"`([^`\n]+)`", text_of(name)))


def blocks(page: Path) -> list[Block]:
    """Return the code blocks of a page in order."""
    found: list[Block] = []
    words, inside, fence = "", None, re.compile("")
    body: list[str] = []
    for number, line in enumerate(page.read_text().splitlines(), 1):
        if inside is not None:
            if fence.match(line):
                start, language = inside
                found.append(Block(name_of(page), start, language, "\n".join(body) + "\n", words))
                words, inside, body = "", None, []
            else:
                body.append(line)
        elif opened := FENCE.match(line):
            inside = (number, opened["language"])
            fence = re.compile(rf"^{opened['indent']}```\s*$")
        elif comment := DIRECTIVE.search(line):
            words = comment["words"]
            if words.startswith("given "):
                found.append(Block(name_of(page), number, "python", "", words))
                words = ""
        elif line.strip():
            words = ""
            if page == ROOT / "README.md":
                commands = INLINE_COMMAND.findall(line)
                found += [Block(name_of(page), number, "sh", f"{one}\n", "") for one in commands]
    return found


def anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings."""
    return {_anchor(found["title"]) for line in _prose(page) if (found := HEADING.match(line))}


def links(page: Path) -> list[str]:
    """Return the targets of a page's links."""
    return [found["target"] for line in _prose(page) for found in LINK.finditer(line)]


def _prose(page: Path) -> list[str]:
    """Return the lines of a page outside its code blocks."""
    lines, inside = [], False
    for line in page.read_text().splitlines():
        if line.lstrip().startswith("```"):
            inside = not inside
        elif not inside:
            lines.append(line)
    return lines


def _anchor(title: str) -> str:
    """Return the anchor of a heading as GitHub creates it."""
    plain = re.sub(r"[`*]|\]\([^)]*\)", "", title).strip().lower()
    return re.sub(r"[^\w\- ]", "", plain).replace(" ", "-")


def first_column(page: str, heading: str) -> set[str]:
    """Return the code spans in the first column of a section's table."""
    section = text_of(page).split(f"\n## {heading}\n")[1].split("\n## ")[0]
    cells = re.findall(r"^\|([^|]*)", section, re.M)
    return set(re.findall(r"`([^`]+)`", " ".join(cells)))
