"""Rules: a filter and an action that stay in force until the rule ends."""

from awa.rules.read import active_query, holding, in_force, in_words, update_gauges

__all__ = ["active_query", "holding", "in_force", "in_words", "update_gauges"]
