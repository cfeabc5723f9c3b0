"""Continue an operation with its remaining jobs."""
