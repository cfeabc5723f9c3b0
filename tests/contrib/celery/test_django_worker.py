"""The worker of a Django project that has no setting for Awa's database."""

import pytest

from tests.contrib.celery.conftest import WAIT_S
from tests.contrib.celery.shop import app

pytestmark = pytest.mark.slow


def test_fix_ups_pickle_and_the_limit_of_tasks_per_process(idle):
    sent = [app.send_task("inspect", [{n}], serializer="pickle", queue="mail") for n in range(3)]
    environment = {
        "AWA_DATABASE_URL": "",
        "SHOP_DATABASE_URL": idle.url,
        "DJANGO_SETTINGS_MODULE": "tests.contrib.celery.django_shop",
        "AWA_PROCESS_POOL_SIZE": "1",
    }
    with idle.worker(["mail"], "django_shop", **environment):
        results = [result.get(timeout=WAIT_S) for result in sent]
    assert [result[:3] for result in results] == [[f"{{{n}}}", True, True] for n in range(3)]
    assert results[0][3] == results[1][3] != results[2][3]
