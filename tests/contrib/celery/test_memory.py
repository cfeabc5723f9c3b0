"""A Celery task's local variables are freed when it has ended, without the garbage collector."""

import pytest

from tests.contrib.celery import shop
from tests.contrib.celery.conftest import WAIT_S

pytestmark = pytest.mark.long


def test_variables_are_freed_after_each_outcome(idle):
    with idle.worker(["single=1"], AWA_PROCESS_POOL_SIZE="1"):
        counts = {}
        for how in ("fail", "retry", "ignore", "reject"):
            shop.leave_document.apply_async([how], queue="single")
            counts[how] = shop.leave_document.apply_async(["count"], queue="single").get(WAIT_S)
    assert set(counts.values()) == {0}, counts
