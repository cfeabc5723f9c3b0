"""The timeline: who changed what, when and why."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.timeline.service import EventFilter, marks, page
else:
    __getattr__, __dir__ = lazy.exports(
        globals(), {"awa.timeline.service": ["EventFilter", "marks", "page"]}
    )

__all__ = ["EventFilter", "marks", "page"]
