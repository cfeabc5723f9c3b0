"""The first half of a preview: count and sample the jobs that an operation would change."""
