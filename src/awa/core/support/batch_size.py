"""Choose the number of rows of a step that should take a certain time.

A slow step makes the next one smaller, and a quick one larger. But part of the time is the same for
any number of rows: round trips, planning, and waits for a processor. On a distant or overloaded
server, this fixed cost alone exceeds the target, and smaller steps would only pay it more often.

So the fixed cost is measured: a step that is much too slow is followed by a *probe*, a step of one
row. The rows of the other steps then get twice as much time as the fixed cost.
"""

from collections import deque
from dataclasses import dataclass, field
from statistics import median_low
from typing import Final

# The time of the rows, as a multiple of the fixed cost.
ROWS_TO_FIXED: Final = 2.0
# However high the fixed cost is, the rows get at most this many times the target.
STRETCH_MAX: Final = 20.0
# A step is much too slow if it exceeds its goal by this factor.
SLOW_FACTOR: Final = 1.5
PROBES_KEPT: Final = 5
# Steps between two probes: at least, and at most while the fixed cost raises the goal.
PROBE_AFTER_MIN_STEPS: Final = 2
PROBE_AFTER_MAX_STEPS: Final = 8


@dataclass(slots=True)
class AdaptiveBatchSize:
    """A number of rows between `least` and `most` that follows a target duration.

    Call `next_rows` before each step, and `took` after it. `rows` changes by at most the factor
    `growth` at a time.
    """

    target_s: float
    rows: int
    least: int
    most: int
    growth: float = 2.0
    tried: int = field(default=0, init=False)
    """The size of the last step."""
    _probes_s: deque[float] = field(default_factory=lambda: deque(maxlen=PROBES_KEPT), init=False)
    _since_probe: int = field(default=PROBE_AFTER_MIN_STEPS, init=False)
    _probes_next: bool = field(default=False, init=False)

    @property
    def fixed_s(self) -> float:
        """The duration of a step without rows. The median ignores single stalls."""
        return median_low(self._probes_s) if self._probes_s else 0.0

    @property
    def goal_s(self) -> float:
        """The duration that a step should have: the target, unless the fixed cost is too high."""
        rows_s = min(ROWS_TO_FIXED * self.fixed_s, STRETCH_MAX * self.target_s)
        return max(self.target_s, self.fixed_s + rows_s)

    @property
    def wants_first_probe(self) -> bool:
        """True if a step was much too slow, and only the next one will show why."""
        return self._probes_next and not self._probes_s

    def next_rows(self, limit: int | None = None) -> int:
        """Return how many rows to take now."""
        rows = 1 if self._probes_next else self.rows
        self._probes_next = False
        self.tried = rows if limit is None else min(rows, limit)
        return self.tried

    def took(self, rows: int, seconds: float) -> None:
        """Adjust the number after a step that has processed `rows` rows."""
        if rows == self.tried == 1:
            self._probes_s.append(seconds)
            self._since_probe = 0
            if self.rows > 1:
                return
        goal_s = self.goal_s
        if not rows or (rows < self.rows and seconds < goal_s):
            return  # a partial step doesn't show how long a full one takes
        self._since_probe += 1
        is_slow = seconds > SLOW_FACTOR * goal_s and self._since_probe >= PROBE_AFTER_MIN_STEPS
        is_outdated = goal_s > self.target_s and self._since_probe >= PROBE_AFTER_MAX_STEPS
        self._probes_next = is_slow or is_outdated
        ideal_rows = rows * goal_s / max(seconds, 1e-6)
        self._set(min(max(ideal_rows, self.rows / self.growth), self.rows * self.growth))

    def cap(self, rows: float) -> None:
        """Take at most this many rows next, even fewer than the minimum, whatever the time says."""
        self.rows = max(1, min(self.rows, int(rows)))

    def halve(self) -> None:
        """Halve the number after a failure, down to a single row, to isolate the cause."""
        self.cap(self.tried // 2)

    def shrink(self) -> None:
        """Reduce the number because the database was busy, but not below the minimum."""
        self._set(self.rows / self.growth)

    def _set(self, rows: float) -> None:
        # Below the minimum, after `cap`, the number grows at full speed.
        least = min(self.least, self.growth * self.rows)
        self.rows = min(self.most, round(max(least, rows)))
