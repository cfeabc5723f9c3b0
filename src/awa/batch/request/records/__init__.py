"""Read stored operations with their items and events, and change their state."""
