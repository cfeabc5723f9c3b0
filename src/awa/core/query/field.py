"""The description of a filter field. `fields.py` has the descriptions."""

from collections.abc import Callable, Collection
from dataclasses import KW_ONLY, dataclass
from enum import Flag, auto
from typing import Any, Literal

Cost = Literal["index", "scan"]
_Compared = Literal["count", "moment", "age"]
Takes = (
    _Compared
    | Literal["names", "ids", "values", "list", "state", "number", "text", "json", "workflow"]
)


@dataclass(frozen=True, slots=True)
class Word:
    """A term of the search language: its values, an example, and its meaning."""

    name: str
    takes: Takes
    example: str
    about: str

    @property
    def listed(self) -> bool:
        """Return whether it accepts several values, separated by commas."""
        return self.takes in {"names", "ids", "values"}

    @property
    def compared(self) -> bool:
        """Return whether `>`, `>=`, `<` and `<=` are allowed before the value."""
        return self.takes in {"count", "moment", "age"}


class Trait(Flag):
    """A property of a field that features have to know."""

    NONE = 0
    PERSONAL = auto()
    """The value is a text or a list of texts that can identify a person. Erasures remove it."""
    EXCLUDES = auto()
    """The value names the jobs to leave out, so an erasure doesn't search for it."""
    PUBLIC = auto()
    """The value is never personal, and the timeline keeps it."""
    IN_URL = auto()
    """The field is also a query parameter of `/api/jobs`. Only for texts and whole numbers."""
    SCOPE = auto()
    """The field says which work is meant, whatever its outcome and time."""
    RAW = auto()
    """The condition can be checked early, on a row of a lane: no claim or end changes it."""
    ARGS = auto()
    """The condition reads the arguments. Erasures also apply it to those that edits have kept."""
    SCHEDULES = auto()
    """Erasures also apply the condition to the kind, queue, tags and arguments of schedules."""
    NOT_WAITING = auto()
    """Only running or ended jobs match, so `hold_jobs` has nothing to hold."""
    KEY = auto()
    """The condition reads only `j.concurrency_key`, which the views lack and `sql.py` looks up."""
    TIES = auto()
    """The condition looks up the job's ties by its id. They depend on its concurrency key."""
    OWN_MATCH = auto()
    """The SQL of rules has its own code for the field, instead of a copy of the condition."""


@dataclass(frozen=True, slots=True)
class FilterField:
    """The meaning of a field of `JobFilter`."""

    sql: str
    """The condition for a job `j` with the columns of `awa.jobs`. `$value` is the field's value."""
    phrase: str = ""
    """The field in words, after "jobs". Without one, `search_text.py` needs a case."""
    term: Word | str = ""
    """Its own search term, which takes a "text", a "number" or "values". If it shares a term of
    `search_words.py`, the way to write it. Without either, `search_text.py` needs a case.
    """
    traits: Trait = Trait.NONE
    _: KW_ONLY
    columns: Collection[str]
    """The columns whose change can alter the result. They decide the order of operations."""
    singular: str = ""
    """The phrase after "1 job", if it differs."""
    is_free_text: bool = False
    """True if the value goes into the phrase as it is. A name with spaces gets quotation marks."""
    hint: str | None = None
    """If `sql` is slow: a cheap condition that all of its matches meet, for prefilters."""
    rule_type: str | None = None
    """The SQL type in which rules read the value. Without one, rules refuse the field."""
    rule_sql: str | None = None
    """The condition for the value as a rule stores it, if `sql` needs a converted value."""
    refusal: str | None = None
    """Why a rule can't have the field."""
    topic: str | None = None
    """The words after "selected by" in the timeline. The default is the field's name."""
    index: str | None = None
    """The way in which the field reduces the rows to read, if it does. Previews show it."""
    scan: str = "no index; each job that matches the other fields is checked"
    """The text that previews show otherwise."""
    parameter: Callable[[Any], Any] | None = None
    """Converts the value for the driver."""

    @property
    def cost(self) -> Cost:
        """`index` if the field reduces the rows to read, otherwise `scan`."""
        return "index" if self.index else "scan"

    @property
    def note(self) -> str:
        """The cost in words."""
        return self.index or self.scan

    @property
    def can_hold(self) -> bool:
        """True if the hold of an operation can evaluate the field, and so needs no ids."""
        return bool(self.rule_type or self.traits & (Trait.OWN_MATCH | Trait.NOT_WAITING))
