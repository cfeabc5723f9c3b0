"""Compare the output that a page shows with what its command has printed, and renew it.

Each line of the page must have been printed, in the same order. Times, durations, rates, ports and
ids may differ, and so may spaces and line breaks. In a page, … stands for any text.

With AWA_RENEW_OUTPUT=1, a page with a wrong or empty output gets new outputs instead of failing.
"""

import re
import textwrap
from collections.abc import Mapping
from pathlib import Path

from tests.docs.pages import Block

LEFT_OUT = "…"
WIDTH = 100
_TIME = r"\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|\+00:00|\s+UTC)?"
_DAY = r"\b(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)\s+"
_SPAN = r"\d[\d,.]*\s+(?:µs|ms|s|min|h|d)\b"
VARYING = {
    "ID": r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{8,}\b"
    r"|(?<=\b[Jj]ob )\d+|(?m:^ *\d+(?=: ))",
    # Commands leave out the date of a time on the same day.
    "TIME": rf"(?:{_DAY})?\d{{4}}-\d\d-\d\d(?:(?:T|\s+){_TIME})?|\b{_TIME}",
    "SPAN": rf"(?:under\s+)?\b{_SPAN}(?:\s+{_SPAN})?",
    # A range of durations is shown as one if both ends are equal.
    "SPANS": r"<SPAN>(?:\s+to\s+<SPAN>)?",
    "RATE": r"<?\b\d[\d,.]*/s\b",
    "PORT": r"(?:(?<=localhost:)|(?<=127\.0\.0\.1:))\d+",
    # `situations.paused_export` chooses the hour of its daily schedule.
    "HOUR": r"(?<=\(0 )\d+(?= \* \* \*\))",
    # These count jobs while the leader or a worker is still busy with them.
    "SO FAR": r"(?<=Releasing )[\d,]+|\b\d+(?= of \d+ jobs failed| jobs held| jobs delayed)",
}
_ID_COLUMN = re.compile(r"^ *(?:ID|JOB)  .*\n(?: *\d+  .*\n?)+", re.M)
_RANGE = re.compile(r"(?:from (?P<first>.+?))? ?(?:until (?P<end>.+))?")


def missing_line(shown: str, printed: str) -> str | None:
    """Return the first line of `shown` that wasn't printed, or None if all were."""
    printed = printed.replace("\N{BYTE ORDER MARK}", "")  # a terminal does not show it
    rest = f" {' '.join(_masked(printed).split())} "
    for line in filter(str.strip, _masked(shown).splitlines()):
        parts = (re.escape(" ".join(part.split())) for part in line.split(LEFT_OUT))
        found = re.search(f" {'.*?'.join(parts)}(?= )", rest)
        if found is None:
            return line
        rest = rest[found.end() :]
    return None


def _masked(text: str) -> str:
    text = _ID_COLUMN.sub(lambda table: re.sub(r"(?m)^ *\d+", "<ID>", table[0]), text)
    for name, pattern in VARYING.items():
        text = re.sub(pattern, f"<{name}>", text)
    return text


def excerpt(printed: str, ranges: str) -> str:
    """Return the lines for a page. `ranges` are like "until First jobs; from Submitted"."""
    lines = [line.rstrip() for line in printed.strip("\n").splitlines()]
    parts = []
    for words in ranges.split("; "):
        wanted = _RANGE.fullmatch(words)
        assert wanted, f"write 'from TEXT', 'until TEXT' or both, not {words!r}"
        lines = lines[_index(lines, wanted["first"], 0) :]
        parts.append(lines[: _index(lines, wanted["end"], len(lines))])
    return f"{LEFT_OUT}\n".join("".join(map(_wrapped, part)) for part in parts)


def _index(lines: list[str], start: str | None, default: int) -> int:
    if start is None:
        return default
    found = [index for index, line in enumerate(lines) if line.lstrip().startswith(start)]
    assert found, f"no line starts with {start!r}:\n" + "\n".join(lines)
    return found[0]


def _wrapped(line: str) -> str:
    """Wrap a sentence as a terminal does. Rows of tables and commands stay in one line."""
    if "  " in line.strip() or line.lstrip().startswith("awa "):
        return f"{line}\n"
    indent = line[: len(line) - len(line.lstrip())]
    lines = textwrap.wrap(
        line, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return "\n".join(lines) + "\n"


def renew(page: Path, printed: Mapping[Block, str]) -> None:
    """If an output of the page is outdated, replace all of them, so that their ids agree."""
    outdated = {
        block
        for block, text in printed.items()
        if not block.text.strip() or missing_line(block.text, text)
    }
    if not outdated:
        return
    lines = page.read_text().splitlines(keepends=True)
    for block in sorted(printed, key=lambda block: -block.line):
        is_abridged_by_hand = LEFT_OUT in block.text and not block.rest
        if block in outdated or not is_abridged_by_hand:
            end = next(n for n in range(block.line, len(lines)) if lines[n].strip() == "```")
            lines[block.line : end] = [excerpt(printed[block], block.rest)]
    page.write_text("".join(lines))
