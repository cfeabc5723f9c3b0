"""Compare the jobs of a change with those that other operations have yet to change."""
