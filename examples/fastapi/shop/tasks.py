"""The shop's jobs. Run them with `awa worker run shop.tasks:client`."""

import logging
import os
from collections.abc import AsyncGenerator

import httpx

import awa

from .db import Order, Session, connected

log = logging.getLogger(__name__)
client = awa.AsyncClient()  # uses AWA_DATABASE_URL
client.declare_rule(  # the mail service's quota, for all workers together
    "mail", "limit", {"rate_limit": 100, "rate_period_seconds": 60}, {"queue": "email"}
)
http: httpx.AsyncClient


@client.lifespan
async def resources() -> AsyncGenerator[None]:
    global http
    async with connected(), httpx.AsyncClient(timeout=10) as http:
        yield


@client.task(queue="email", max_attempts=5, backoff=[10, 60, 600])
async def send_receipt(order_id: int) -> None:
    async with Session() as session:
        order = await session.get_one(Order, order_id)
    response = await http.post(
        os.environ["MAIL_URL"],
        json={"to": order.email, "subject": f"Your order {order.id}"},
        headers={"Idempotency-Key": f"receipt-{order.id}"},  # a job can run twice
    )
    if response.status_code == 429:  # too many requests
        raise awa.Snooze(30)  # waits without using up an attempt
    response.raise_for_status()  # any other exception is retried
    log.info("sent the receipt for order %s", order.id)
