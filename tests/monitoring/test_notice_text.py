"""A notice shortens a long text after a whole word."""

import pytest

from awa.monitoring.notifying.messages import DETAIL_MAX_CHARS, _short


@pytest.mark.parametrize("offset", range(1, 12))
def test_long_text_ends_after_a_whole_word(offset):
    text = _short("a" * offset + " connection" * 40, DETAIL_MAX_CHARS)
    assert text.endswith(" connection …")
    assert len(text) <= DETAIL_MAX_CHARS


def test_long_value_without_spaces_keeps_its_beginning():
    assert _short("Error: " + "x" * 400, DETAIL_MAX_CHARS) == f"Error: {'x' * 292}…"
