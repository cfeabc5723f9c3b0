"""Callbacks: jobs that wait for a response from another system."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.callbacks.service import of_job, respond
else:
    __getattr__, __dir__ = lazy.exports(globals(), {"awa.callbacks.service": ["of_job", "respond"]})

__all__ = ["of_job", "respond"]
