"""The request of an operation: its jobs, their ties, the gates to pass, and its stored record."""
