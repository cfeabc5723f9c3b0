"""Checkouts of the releases."""

from functools import cache

import pytest

from tests.upgrades.releases import check_out


@pytest.fixture(scope="session")
def checkout(tmp_path_factory):
    """Return the folder of a release, by its commit."""
    return cache(lambda commit: check_out(commit, tmp_path_factory.mktemp("release")))
