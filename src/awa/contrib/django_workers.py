"""Prepare Django in a process that runs jobs, whichever kind of client they belong to."""

from __future__ import annotations


def prepare() -> None:
    """Keep jobs from sharing Django's state. Its settings may not be configured yet."""
