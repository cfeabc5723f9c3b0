"""Lets one of Awa's own `authenticate` functions check its settings before a server starts."""

from collections.abc import Callable
from typing import Final

_ATTRIBUTE: Final = "__awa_startup_check__"


def checked_by[Hook: Callable[..., object]](check: Callable[[], object]) -> Callable[[Hook], Hook]:
    """Give a function a check, which raises an AwaError if the function can't work."""

    def mark(hook: Hook) -> Hook:
        setattr(hook, _ATTRIBUTE, check)
        return hook

    return mark


def run_startup_check(hook: object) -> None:
    """Run the function's check, if it has one."""
    if check := getattr(hook, _ATTRIBUTE, None):
        check()
