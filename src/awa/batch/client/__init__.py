"""The client's methods for bulk operations."""

from awa.batch.client.controlling import ControllingMethods
from awa.batch.client.reading import ReadingMethods
from awa.batch.client.submitting import SubmittingMethods


class BatchMethods(SubmittingMethods, ReadingMethods, ControllingMethods):
    """The client's methods for bulk operations."""
