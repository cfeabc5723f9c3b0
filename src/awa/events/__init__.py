"""Deprecated: the former place of `awa.metrics_registry`."""

from awa.events import instruments

__all__ = ["instruments"]
