"""Continue an operation with the jobs that it has left."""
