"""What a person decides about a stored operation: approve, pause, resume, change or cancel it."""
