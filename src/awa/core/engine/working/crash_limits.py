"""The limits for kinds that crash workers, which workers apply and findings describe."""

from typing import Final

# A kind is held back once this many of its jobs have crashed a worker on trial.
HOLD_FROM_TRIALS: Final = 2
HOLD_FIRST_S: Final = 60.0
HOLD_MAX_S: Final = 300.0


def hold_s(failed_trials: int) -> float:
    """Return for how long a kind is held back after its latest failed trial."""
    if failed_trials < HOLD_FROM_TRIALS:
        return 0.0
    return min(HOLD_FIRST_S * 2.0 ** min(failed_trials - HOLD_FROM_TRIALS, 32), HOLD_MAX_S)
