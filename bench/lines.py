"""The lines of the results, their measured figures, and their budgets."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median
from typing import Literal, Self

Direction = Literal["at least", "at most"]
SIGNS: dict[Direction, str] = {"at least": "≥", "at most": "≤"}


@dataclass(frozen=True, slots=True)
class Limit:
    """A limit for a value or, with `of`, for its ratio to that reference."""

    direction: Direction
    bound: float
    unit: str = ""
    of: str | None = None

    def __str__(self) -> str:
        if self.of is not None:
            return f"{SIGNS[self.direction]} {self.bound:g} × {self.of}"  # noqa: RUF001
        return f"{SIGNS[self.direction]} {self.bound:,g} {self.unit}".rstrip()

    def is_met(self, figure: Figure) -> bool:
        """Return whether the value meets this limit. A ratio without a reference doesn't."""
        seen = figure.value if self.of is None else figure.ratio
        if seen is None:
            return False
        return seen >= self.bound if self.direction == "at least" else seen <= self.bound


@dataclass(frozen=True, slots=True)
class Line:
    """The description of one figure in the results.

    One of its `limits` has to be met, and a line without limits is only for comparison. `of` names
    the reference if no limit does. Set `repeats_reference` if another line already publishes the
    reference's value.
    """

    key: str
    row: str
    what: str
    limits: tuple[Limit, ...] = ()
    of: str = ""
    repeats_reference: bool = False

    @property
    def budget(self) -> str:
        """Return the limits as text."""
        return " or ".join(str(limit) for limit in self.limits)

    @property
    def reference(self) -> str:
        """Return the name of the reference."""
        return self.of or next((limit.of for limit in self.limits if limit.of), "")


@dataclass(frozen=True, slots=True)
class Figure:
    """A measured median with its unit, the median of its reference, and a note.

    `samples` and `reference_samples` are the values of each round, if the row keeps them.
    """

    value: float
    unit: str
    reference: float | None = None
    note: str = ""
    samples: Sequence[float] = ()
    reference_samples: Sequence[float] = ()

    @classmethod
    def of(
        cls, samples: Sequence[float], unit: str, references: Sequence[float] = (), note: str = ""
    ) -> Self:
        """Return the medians of the values of each round."""
        reference = median(references) if references else None
        return cls(median(samples), unit, reference, note, samples, references)

    @classmethod
    def of_rounds(cls, rounds: Sequence[Figure]) -> Self:
        """Return the medians of figures that are each from one round."""
        references = [one.reference for one in rounds if one.reference is not None]
        return cls.of([one.value for one in rounds], rounds[-1].unit, references, rounds[-1].note)

    @property
    def ratios(self) -> list[float]:
        """Return the ratio within each round."""
        pairs = zip(self.samples, self.reference_samples, strict=False)
        return [value / reference for value, reference in pairs if reference]

    @property
    def ratio(self) -> float | None:
        """Return the value divided by its reference."""
        return self.value / self.reference if self.reference else None


@dataclass(frozen=True, slots=True)
class LineResult:
    """A line and its result: met, missed, or the reason why there is no value."""

    line: Line
    figure: Figure | None
    problem: str = ""

    @property
    def status(self) -> str:
        """Return `met`, `missed`, `shown` (no limit), `not run` or `failed`."""
        if self.figure is None:
            return "failed" if self.problem else "not run"
        if not self.line.limits:
            return "shown"
        return "met" if any(limit.is_met(self.figure) for limit in self.line.limits) else "missed"


def at_least(bound: float, unit: str = "", *, of: str | None = None) -> Limit:
    """Return a lower limit."""
    return Limit("at least", bound, unit, of)


def at_most(bound: float, unit: str = "", *, of: str | None = None) -> Limit:
    """Return an upper limit."""
    return Limit("at most", bound, unit, of)
