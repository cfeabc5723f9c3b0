"""The client's methods for jobs."""

from awa.jobs.client.changing import ChangingMethods
from awa.jobs.client.enqueueing import EnqueueingMethods
from awa.jobs.client.reading import ReadingMethods


class JobMethods(EnqueueingMethods, ReadingMethods, ChangingMethods):
    """The client's methods for jobs."""
