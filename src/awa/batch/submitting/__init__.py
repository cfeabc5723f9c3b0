"""Check an operation against its plan, and store it."""
