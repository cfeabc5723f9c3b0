"""Identify the jobs of a warning by their IDs, if no other search selects only them."""

from typing import Final

from awa.core.command import Command
from awa.core.query.searching import search_text
from awa.core.warning_codes import Code, Coded

NAMED_MAX_JOBS: Final = 50


def warning(code: Code, fact: str, first_ids: list[int], total: int) -> Coded:
    """Return a warning that ends with the command that lists these jobs."""
    jobs = "them" if len(first_ids) == total else f"the first {len(first_ids)}"
    command = Command.of("job", "list", search_text.write({"ids": first_ids}))
    return Coded(code, f"{fact} To list {jobs}:", command=command, jobs=total)
