"""Kills real worker and leader processes at random moments. No job may be lost or repeated."""
