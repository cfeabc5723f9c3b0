"""The manual stays short enough to be read."""

from tests.docs.pages import name_of, pages

MANUAL_LIMIT_WORDS = 74_000


def test_manual_keeps_to_its_limit_of_words() -> None:
    """The words are counted as by `wc -w`. The pages for contributors don't count."""
    words = sum(
        len(page.read_text().split())
        for page in pages()
        if name_of(page).startswith("docs/") and not name_of(page).startswith("docs/internals/")
    )
    assert 0 < words <= MANUAL_LIMIT_WORDS, "remove as many words from the manual as you add"
