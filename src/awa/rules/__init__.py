"""Rules: a filter and an action that stay in force until the rule ends."""

from typing import TYPE_CHECKING

from awa.core import lazy

__all__ = ["active_query", "holding", "in_force", "in_words", "troubled_query", "update_gauges"]

if TYPE_CHECKING:
    from awa.rules.read import (
        active_query,
        holding,
        in_force,
        in_words,
        troubled_query,
        update_gauges,
    )
else:
    __getattr__, __dir__ = lazy.exports(globals(), {"awa.rules.read": __all__})
