"""Chunk sizes adapt to the time that chunks take, within limits.

After an error they shrink down to one row.
"""

import random
from statistics import median

import pytest
from hypothesis import given
from hypothesis import strategies as st

from awa.batch.run.step_sizes import CHUNK_MAX_ROWS, CHUNK_MIN_ROWS, chunk_pace, page_pace
from awa.core.support.batch_size import STRETCH_MAX, AdaptiveBatchSize

pytestmark = pytest.mark.shipped_limits


def test_chunk_sizes_at_most_double() -> None:
    pace = chunk_pace(100, 500)
    assert pace.next_rows() == 500
    sizes = []
    for _ in range(8):
        pace.took(pace.next_rows(), 0.001)
        sizes.append(pace.rows)
    assert sizes == [1000, 2000, 4000, 5000, 5000, 5000, 5000, 5000]


def test_chunk_size_shrinks_after_a_slow_chunk_down_to_ten_rows() -> None:
    pace = chunk_pace(100, 500)
    sizes = []
    for _ in range(12):
        rows = pace.next_rows()
        pace.took(rows, rows * 0.02)
        sizes.append(rows)
    assert [rows for rows in sizes if rows > 1] == [500, 250, 125, 62, 31, 16, 10, 10]


def settled(pace: AdaptiveBatchSize, fixed_s: float, row_s: float) -> int:
    for _ in range(40):
        rows = pace.next_rows()
        pace.took(rows, fixed_s + rows * row_s)
    return pace.rows


def test_chunk_size_settles_at_the_target_duration() -> None:
    assert settled(chunk_pace(100), 0.01, 0.00002) == pytest.approx(2_250, rel=0.05)


def test_fixed_cost_of_an_overloaded_server_does_not_shrink_chunks_to_nothing() -> None:
    pace = chunk_pace(100)
    for _ in range(2):
        assert settled(pace, 0.1, 0.0002) == pytest.approx(1_000, rel=0.3)
        assert settled(pace, 0.01, 0.00002) == pytest.approx(2_250, rel=0.05)


NOISY = {
    "waits for a processor": lambda dice, work_s: work_s + dice.expovariate(1 / 0.3),
    "a tenth of a processor": lambda dice, work_s: 10 * work_s * dice.lognormvariate(0, 0.8),
    "frequent stalls": lambda dice, work_s: work_s + (0.5 if dice.random() < 0.6 else 0),
}


@pytest.mark.parametrize("noise", NOISY)
@pytest.mark.parametrize("new_pace", [chunk_pace, page_pace])
def test_steps_stay_large_if_their_durations_vary_widely(noise, new_pace) -> None:
    pace, dice, sizes = new_pace(100), random.Random(1), []
    for _ in range(300):
        sizes.append(pace.next_rows())
        pace.took(sizes[-1], NOISY[noise](dice, 0.015 + sizes[-1] * 20e-6))
    assert median(sizes) > 750


def test_steps_that_meet_their_target_need_no_probe() -> None:
    pace = chunk_pace(100)
    for _ in range(40):
        rows = pace.next_rows()
        assert rows >= 1_000
        pace.took(rows, 0.01 + rows * 20e-6)


def test_high_fixed_cost_extends_the_time_of_the_rows_only_up_to_a_limit() -> None:
    pace = chunk_pace(100)
    assert settled(pace, 3.0, 0.01) * 0.01 < 1.5 * STRETCH_MAX * pace.target_s


def test_single_slow_chunk_is_not_taken_for_fixed_cost() -> None:
    pace = chunk_pace(100)
    usual = settled(pace, 0.01, 0.00002)
    pace.took(pace.next_rows(), 5.0)
    assert settled(pace, 0.01, 0.00002) == pytest.approx(usual, rel=0.05)


def test_partly_filled_chunk_does_not_change_the_chunk_size() -> None:
    pace = chunk_pace(100, 500)
    pace.took(3, 0.001)
    assert pace.rows == 500


def test_chunk_size_is_halved_after_errors_and_grows_again_afterwards() -> None:
    pace = chunk_pace(100, 500)
    sizes = []
    while pace.next_rows() > 1:
        pace.halve()
        sizes.append(pace.rows)
    assert sizes == [250, 125, 62, 31, 15, 7, 3, 1]
    pace.took(1, 0.001)
    assert pace.next_rows() == 2


def test_halving_starts_from_the_size_of_the_failed_chunk() -> None:
    pace = chunk_pace(100, 500)
    assert pace.next_rows(limit=7) == 7
    pace.halve()
    assert pace.rows == 3


@given(
    st.lists(st.tuples(st.floats(0.0001, 100), st.sampled_from(["took", "shrink"])), max_size=60)
)
def test_chunk_size_stays_within_its_limits(history: list[tuple[float, str]]) -> None:
    for pace in (chunk_pace(100, 500), page_pace(100)):
        for seconds, what in history:
            if what == "shrink":
                pace.shrink()
            else:
                pace.took(pace.next_rows(), seconds)
            assert pace.least <= pace.rows <= pace.most


def test_chunk_size_limits_have_their_documented_values() -> None:
    pace = chunk_pace(100)
    assert (pace.rows, CHUNK_MIN_ROWS, CHUNK_MAX_ROWS) == (1_000, 10, 5_000)


def test_slow_first_chunks_do_not_raise_the_duration_forever() -> None:
    sizes = AdaptiveBatchSize(0.05, 1_000, 10, 5_000)
    for number in range(100):
        rows = sizes.next_rows()
        sizes.took(rows, rows * 20e-6 + (0.04 if number < 20 else 0.002))
    assert sizes.rows * 20e-6 < 0.05
