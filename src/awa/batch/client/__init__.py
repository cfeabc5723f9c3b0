"""The client's methods for bulk operations."""
