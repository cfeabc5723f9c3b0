"""Rules: a filter and an action that stay in force until the rule ends."""

from typing import TYPE_CHECKING

from awa.core import lazy

__all__ = [
    "active_query",
    "breaker_fits",
    "described_states",
    "holding",
    "in_force",
    "in_words",
    "may_cover",
    "misspelt_declarations",
    "states_query",
    "troubled_query",
    "update_gauges",
]

if TYPE_CHECKING:
    from awa.rules.reading.read import (
        active_query,
        breaker_fits,
        holding,
        in_force,
        in_words,
        may_cover,
        troubled_query,
        update_gauges,
    )
    from awa.rules.reading.values import described_states, states_query
    from awa.rules.service import misspelt_declarations
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.rules.reading.read": [
                "active_query",
                "breaker_fits",
                "holding",
                "in_force",
                "in_words",
                "may_cover",
                "troubled_query",
                "update_gauges",
            ],
            "awa.rules.reading.values": ["described_states", "states_query"],
            "awa.rules.service": ["misspelt_declarations"],
        },
    )
