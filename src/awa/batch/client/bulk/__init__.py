"""`client.bulk`, which is imported at its first use."""
