"""Choose the number of rows of chunks and scan pages.

A chunk should lock its jobs for a certain time. A slow chunk makes the next one smaller, a quick
one larger, by at most a factor of two. Part of the time is the same for any number of rows, and on
a busy server that part alone can exceed the target. Smaller chunks would then only pay it more
often, so the rows always get at least twice as much time as this fixed cost.
"""

import math
from collections import deque
from dataclasses import dataclass, field
from itertools import permutations
from statistics import median
from typing import Final

CHUNK_START_ROWS: Final = 1_000
CHUNK_MIN_ROWS: Final = 10
CHUNK_MAX_ROWS: Final = 5_000
PAGE_START_ROWS: Final = 4_000
PAGE_MIN_ROWS: Final = 100
PAGE_MAX_ROWS: Final = 20_000
GROWTH_MAX: Final = 2.0
# Lower than the limit, because the duration of chunks varies.
CHUNK_TARGET_SHARE: Final = 0.55
# A page locks no jobs. It only delays a pause and other operations.
PAGE_AIM: Final = 2.0
SAMPLES_MAX: Final = 12
# If two sizes differ by less than this ratio, the difference in their durations is mostly noise.
CONTRAST_MIN: Final = 1.8
# Chunks of similar size can't confirm the fixed cost, so it fades until sizes differ again.
FIXED_DECAY: Final = 0.9


@dataclass(slots=True)
class Pace:
    """A number of rows that follows a target duration."""

    target_s: float
    rows: int = CHUNK_START_ROWS
    least: int = CHUNK_MIN_ROWS
    most: int = CHUNK_MAX_ROWS
    tried: int = 0
    fixed_s: float = 0.0
    samples: deque[tuple[int, float]] = field(default_factory=lambda: deque(maxlen=SAMPLES_MAX))

    def next_rows(self, limit: int | None = None) -> int:
        """Return how many rows to take now."""
        self.tried = self.rows if limit is None else min(self.rows, limit)
        return self.tried

    def took(self, rows: int, seconds: float) -> None:
        """Adjust the number after a chunk or a page."""
        if not rows or (rows < self.rows and seconds < self.target_s):
            return  # a partial chunk doesn't show how long a full one takes
        self.samples.append((rows, seconds))
        self._estimate_fixed_cost()
        wanted = rows * max(self.target_s, 3 * self.fixed_s) / max(seconds, 1e-6)
        self._set(min(max(wanted, self.rows / GROWTH_MAX), self.rows * GROWTH_MAX))

    def halve(self) -> None:
        """Halve the number after a failure, down to a single row, to isolate the cause."""
        self.rows = max(1, self.tried // 2)

    def calm(self) -> None:
        """Reduce the number because the database was busy, but not below the minimum."""
        self._set(self.rows / GROWTH_MAX)

    def _estimate_fixed_cost(self) -> None:
        """Extrapolate pairs of recent durations to zero rows. The median ignores outliers."""
        estimates = [
            few_s - few * (many_s - few_s) / (many - few)
            for (few, few_s), (many, many_s) in permutations(self.samples, 2)
            if many >= CONTRAST_MIN * few
        ]
        if not estimates and self.rows <= self.least:
            estimates = [math.inf]  # a larger chunk will show whether size matters
        fixed_s = median(estimates or [FIXED_DECAY * self.fixed_s])
        self.fixed_s = max(0.0, min(fixed_s, *(seconds for _, seconds in self.samples)))

    def _set(self, rows: float) -> None:
        # Below the minimum, after halving, the number doubles.
        self.rows = min(self.most, max(min(self.least, 2 * self.rows), round(rows)))


def chunk_pace(target_ms: int, rows: int = CHUNK_START_ROWS) -> Pace:
    """Return the chunk size of a run."""
    return Pace(CHUNK_TARGET_SHARE * target_ms / 1000, rows)


def page_pace(target_ms: int) -> Pace:
    """Return the page size of a scan."""
    return Pace(PAGE_AIM * target_ms / 1000, PAGE_START_ROWS, PAGE_MIN_ROWS, PAGE_MAX_ROWS)
