"""Report how far an operation is, and how it ended."""
