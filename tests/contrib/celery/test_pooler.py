"""A Celery application behind PgBouncer in transaction mode."""

import psutil
import pytest
from celery import chord
from celery.exceptions import TaskRevokedError

from tests.contrib.celery import shop
from tests.contrib.celery.conftest import WAIT_S
from tests.fixtures.waiting import until
from tests.pooler.conftest import pooler

pytestmark = pytest.mark.slow


def test_chains_chords_and_revocations_work_behind_a_pooler(idle, monkeypatch):
    with pooler(idle.url) as url, idle.worker(AWA_DATABASE_URL=url):
        monkeypatch.setenv("AWA_DATABASE_URL", url)
        assert (shop.add.s(1, 2) | shop.add.s(4)).delay().get(timeout=WAIT_S) == 7
        assert chord([shop.add.s(n, 1) for n in range(20)])(shop.total.s()).get(WAIT_S) == 210
        waiting, running = shop.add.apply_async((1, 2), countdown=600), shop.stuck.delay()
        until(lambda: running.state == "PROGRESS")
        pid = running.info["pid"]
        for result in (waiting, running):
            result.revoke(terminate=True)
            with pytest.raises(TaskRevokedError):
                result.get(timeout=WAIT_S)
        until(lambda: not psutil.pid_exists(pid))
