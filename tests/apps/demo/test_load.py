"""The load of `awa dev` varies over time and doesn't end."""

from itertools import count, islice

import pytest

from awa.apps.demo.load import MEAN_JOBS, SWING_JOBS, SWING_S, due, jobs


@pytest.mark.parametrize("now_s", [0, SWING_S / 4, SWING_S / 2, 3 * SWING_S / 4, 1_790_000_000.5])
def test_load_is_limited_and_never_stops(now_s: float) -> None:
    assert MEAN_JOBS - SWING_JOBS <= due(now_s) <= MEAN_JOBS + SWING_JOBS


def test_load_varies_over_time() -> None:
    assert due(SWING_S / 4) == MEAN_JOBS + SWING_JOBS
    assert due(3 * SWING_S / 4) == MEAN_JOBS - SWING_JOBS


def test_load_continues_after_the_end_of_the_data_file() -> None:
    some = islice(jobs(b"any secret", "webhooks", count()), 600)
    assert [job.options["metadata"]["delivery"] for job in some] == list(range(600))
