"""A Celery application for the broker and backend in BENCH_CELERY_URL, and its measurement.

`python -m bench.runners.celery_runner TASKS CHORD WORKER…` prints the figures as JSON.
"""

import json
import os
import subprocess
import sys
from statistics import median
from time import perf_counter, sleep

from celery import Celery, chord

CHORDS = 3
READY_POLL_S = 0.02
WAIT_MAX_S = 120

url = os.environ["BENCH_CELERY_URL"]
app = Celery("bench", broker=url, backend=url)


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="total")
def total(numbers):
    return sum(numbers)


def measure(tasks, chord_size, worker_command):
    """Publish a backlog, drain it, and then run chords on the idle worker."""
    ids, delays_s = [], []
    for n in range(tasks):
        began_s = perf_counter()
        ids.append(add.delay(n, 1).id)
        delays_s.append(perf_counter() - began_s)
    with subprocess.Popen(worker_command, stdout=subprocess.DEVNULL) as worker:
        try:
            # The first third is left out, because the processes start meanwhile.
            warm_s, done_s = _ready_at(ids[tasks // 3]), _ready_at(ids[-1])
            chords_s = [_chord_s(chord_size) for _ in range(CHORDS)]
        finally:
            worker.terminate()
    return {
        "delay": median(delays_s) * 1000,
        "drain": (tasks - tasks // 3) / (done_s - warm_s),
        "chord": median(chords_s),
    }


def _ready_at(task_id):
    until_s = perf_counter() + WAIT_MAX_S
    while app.backend.get_state(task_id) != "SUCCESS":
        if perf_counter() > until_s:
            raise TimeoutError(f"the task {task_id} hasn't ended")
        sleep(READY_POLL_S)
    return perf_counter()


def _chord_s(size):
    began_s = perf_counter()
    result = chord([add.s(n, 1) for n in range(size)])(total.s())
    assert result.get(timeout=WAIT_MAX_S) == size * (size + 1) // 2
    return perf_counter() - began_s


if __name__ == "__main__":
    print(json.dumps(measure(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])))
