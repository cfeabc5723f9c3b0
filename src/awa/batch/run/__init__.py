"""The runner, which lists the jobs of an operation and changes them in chunks."""
