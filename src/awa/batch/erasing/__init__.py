"""The work that an erasure needs beyond its chunks."""
