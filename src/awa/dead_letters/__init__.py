"""Dead letters: failed jobs that their queue keeps for review."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.dead_letters.service import depth, is_dead_letter, retry_one
else:
    __getattr__, __dir__ = lazy.exports(
        globals(), {"awa.dead_letters.service": ["depth", "is_dead_letter", "retry_one"]}
    )

__all__ = ["depth", "is_dead_letter", "retry_one"]
