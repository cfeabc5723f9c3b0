"""The counts and the warnings of a preview in one database."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from awa.batch.preview.advice.overlap_words import Rival
from awa.batch.preview.counting.tally import Tally


@dataclass(frozen=True, slots=True)
class Advice:
    """The warnings of one database, apart by the way in which a fleet merges them."""

    findings: Sequence[str]
    """The warnings whose numbers can't be added to the numbers of other databases."""
    of_queues: Sequence[str]
    """Why the jobs would wait in their new queues."""
    rivals: Sequence[Rival]
    """The operations that a cancellation could overtake. Each has a warning in `findings`."""
    of_kind: Sequence[str] = ()
    """The warnings that don't name their database, such as that a change can't be undone."""


class Part(NamedTuple):
    """The preview of one database."""

    counted: Tally
    advice: Advice
