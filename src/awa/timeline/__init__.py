"""The timeline: who changed what, when and why."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.timeline.service import marks
else:
    __getattr__, __dir__ = lazy.exports(globals(), {"awa.timeline.service": ["marks"]})

__all__ = ["marks"]
