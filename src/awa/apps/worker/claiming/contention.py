"""Notice whether other workers would have to wait for the commit of this worker's next claim.

This only affects speed. A claim is durable either way: see docs/internals/storage.md.
"""

import math
from collections.abc import Mapping
from typing import Final

from awa.core.engine.working.claim import Claimed

# Among busy workers, one often claims twice in a row, so other workers count for this long.
OTHERS_COUNT_S: Final = 1.0


class Contention:
    """A queue is contended if a claim has left jobs behind, and other workers claim from it too."""

    def __init__(self) -> None:
        self.is_contended = False
        self._others_seen_s = -math.inf

    def note(
        self, claimed: Claimed, limit: int, earlier_numbers: Mapping[int, int], now_s: float
    ) -> None:
        """Record a claim. `earlier_numbers` has this worker's previous claim in each lane."""
        throttle = claimed.throttle
        has_met_lock = claimed.locked or (throttle is not None and throttle.why == "busy")
        follows_other_claims = any(
            job.claim_no > earlier_numbers.get(job.lane_id, 0) + 1 for job in claimed.jobs[:1]
        )
        if has_met_lock or follows_other_claims:
            self._others_seen_s = now_s
        has_left_jobs = len(claimed.jobs) >= limit or claimed.locked or throttle is not None
        self.is_contended = has_left_jobs and now_s - self._others_seen_s < OTHERS_COUNT_S
