"""A Celery application whose tasks get a customer and a secret."""

from celery import Celery

app = Celery("markers", broker="awa://", backend="awa://", set_as_current=False)


@app.task(name="price")
def price(region, password):
    return {"token": password}


@app.task(name="invoice")
def invoice(_prices, customer, password):
    return len(customer + password)


@app.task(name="refuse")
def refuse(customer, password):
    raise ValueError(f"{password} is not the password of {customer}")
