"""Read rates as people type them, and measure the rate of growing totals."""

import re
from typing import Final, TypeAlias

from awa.core.errors import invalid_field
from awa.core.units.times import duration

PERIOD_MAX_S: Final = 86_400.0
_RATE = re.compile(r"\s*(\d{1,18})\s*/\s*(\d|(?=[A-Za-z]))(.*)")

Sample: TypeAlias = tuple[float, int]
"""A time in seconds, and the total at that time."""


def with_sample(samples: tuple[Sample, ...], new: Sample, window_s: float) -> tuple[Sample, ...]:
    """Add a sample and drop those before the window. The previous one always stays."""
    recent = [sample for sample in samples if sample[0] >= new[0] - window_s]
    return (*(recent or samples[-1:]), new)


def per_second(*samples: Sample) -> float | None:
    """Return the rate between the first and the last sample, or None if no time has passed."""
    if not samples or samples[-1][0] <= samples[0][0]:
        return None
    return (samples[-1][1] - samples[0][1]) / (samples[-1][0] - samples[0][0])


def read_rate(text: str, *, field: str = "rate") -> tuple[int, float]:
    """Parse a rate such as `100/s`, `20/min`, `1000/h` or `5/10s` into (jobs, seconds). Raises
    ValidationError.
    """
    match = _RATE.fullmatch(text)
    period = duration((match[2] or "1") + match[3]) if match else None
    if match is None or period is None:
        raise invalid_field(
            field, f"expected jobs per time, such as 100/s, 20/min or 5/10s, got {text!r}"
        )
    if period.total_seconds() > PERIOD_MAX_S:
        raise invalid_field(field, f"the period can be at most one day, got {text!r}")
    return int(match[1]), period.total_seconds()
