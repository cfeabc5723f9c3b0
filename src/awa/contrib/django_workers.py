"""Prepare Django in a process that runs jobs, whichever client it uses."""

from awa.contrib.asgiref_locals import pass_locals_to_threads
from awa.contrib.django_caches import separate_cache_backends


def prepare() -> None:
    """Give jobs the state that Django gives to requests. Django's settings may be unconfigured."""
    separate_cache_backends()
    pass_locals_to_threads()
