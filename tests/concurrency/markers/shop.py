"""A Celery application whose tasks get a customer and a secret."""

import logging

from celery import Celery, group

SECRET = "hunter2"

app = Celery("markers", broker="awa://", backend="awa://", set_as_current=False)
app.conf.accept_content = ["json", "pickle"]
app.conf.beat_schedule = {
    "known": {"task": "log_in", "schedule": 86400, "args": [f"{SECRET}-beat"]},
    "unknown": {"task": "elsewhere", "schedule": 86400, "args": [f"{SECRET}-beat-unknown"]},
}


def secret(way):
    return f"{SECRET}-{way}"


@app.task(name="price")
def price(region, password):
    return {"token": password}


@app.task(name="invoice")
def invoice(_prices, customer, password):
    return len(customer + password)


@app.task(name="refuse")
def refuse(customer, password):
    logging.getLogger("celery.task").error("%s tries %s", customer, password)
    raise ValueError(f"{password} is not the password of {customer}")


@app.task(name="deny")
def deny(user, password):
    """As `refuse`, but no circuit breaker watches it."""
    refuse(user, password)


@app.task(name="log_in")
def log_in(password, *_):
    return f"welcome with {password}"


@app.task(name="new_token")
def new_token(way):
    return secret(way)


@app.task(name="again", bind=True)
def again(self, password, way):
    if not self.request.retries:
        raise self.retry((secret(way), way), countdown=0, exc=ValueError(password))


@app.task(name="replaced", bind=True)
def replaced(self, way):
    raise self.replace(group(log_in.s(secret(way)), app=app))


@app.task(name="call_back")
def forward(callback):
    pass


@app.task(name="wrapped")
def wrapped(*args, **kwargs):
    pass
