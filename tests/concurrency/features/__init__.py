"""A model of how features meet: random use of the real client, runner and handlers."""
