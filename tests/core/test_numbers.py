"""Whole numbers as people type them."""

import pytest

from awa.core.units.numbers import whole_number


@pytest.mark.parametrize("text", ["1500000", " 1,500,000 ", "1 500 000", "1\u202f500\u202f000"])
def test_separators_may_divide_thousands(text: str) -> None:
    assert whole_number(text) == 1_500_000


@pytest.mark.parametrize(
    "text", ["", "1,5", "1 5", "0,500", "1.500", "1,5000", "1 500,000", "-1", "²", "9" * 5_000]
)
def test_other_texts_are_not_whole_numbers(text: str) -> None:
    assert whole_number(text) is None
