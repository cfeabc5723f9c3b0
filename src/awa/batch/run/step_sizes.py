"""The sizes of chunks and scan pages. `awa.core.support.batch_size` adapts them."""

from typing import Final

from awa.core.support.batch_size import AdaptiveBatchSize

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


def chunk_pace(target_ms: int, rows: int = CHUNK_START_ROWS) -> AdaptiveBatchSize:
    """Return the chunk size of a run."""
    target_s = CHUNK_TARGET_SHARE * target_ms / 1000
    return AdaptiveBatchSize(target_s, rows, CHUNK_MIN_ROWS, CHUNK_MAX_ROWS, GROWTH_MAX)


def page_pace(target_ms: int) -> AdaptiveBatchSize:
    """Return the page size of a scan."""
    target_s = PAGE_AIM * target_ms / 1000
    return AdaptiveBatchSize(target_s, PAGE_START_ROWS, PAGE_MIN_ROWS, PAGE_MAX_ROWS, GROWTH_MAX)
