"""Undo an operation with a new one."""
