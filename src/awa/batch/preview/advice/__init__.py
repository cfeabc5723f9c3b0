"""The second half of a preview: the warnings about the jobs that have been counted."""
