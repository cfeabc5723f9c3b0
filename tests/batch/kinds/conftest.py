"""Fixtures for the tests of kinds."""

import pytest

from awa.batch.run.runner import Runner
from awa.core.db.errors import is_transient


@pytest.fixture
def no_failed_chunks(monkeypatch):
    """Raise the error of a chunk. The runner would hide it by trying smaller chunks."""
    settle = Runner._settle

    async def settle_or_raise(self, conn, operation_id, context, error):
        if not is_transient(error):
            raise error
        await settle(self, conn, operation_id, context, error)

    monkeypatch.setattr(Runner, "_settle", settle_or_raise)
