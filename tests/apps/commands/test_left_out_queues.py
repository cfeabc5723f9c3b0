"""A worker's first line names the application's queues that it doesn't serve."""

import pytest

NATIVE = """
import os, awa
app = awa.AsyncClient(os.environ["AWA_DATABASE_URL"])
"""
CELERY = """
import os, celery, kombu
app = celery.Celery(broker="awa+" + os.environ["AWA_DATABASE_URL"])
app.conf.task_default_queue = "email"
app.conf.task_queues = [kombu.Queue("email"), kombu.Queue("reports")]
"""
TASKS = """
@app.task(queue="email")
def send(): ...

@app.task(queue="reports")
def report(): ...
"""


@pytest.mark.parametrize("application", [NATIVE, CELERY], ids=["native", "celery"])
def test_first_line_names_the_queues_that_are_left_out(start, tmp_path, application):
    (tmp_path / "shop.py").write_text(application + TASKS)
    line = start("worker", "run", "shop:app", "--queue", "email=1").line()
    assert "Left out by --queue: reports." in line
