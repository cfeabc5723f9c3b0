"""Report how far an operation is, how it ended, and what can follow it."""
