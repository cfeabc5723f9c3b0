"""Awa's application in the row `flood`, for `awa worker run`."""

import os

import awa
from bench.runners.flood_mail import NEWSLETTER, QUEUE, RESET, send

client = awa.AsyncClient()


@client.task(queue=QUEUE, kind=NEWSLETTER)
async def send_newsletter(to: str, tenant: int) -> None:
    """Send one e-mail of the flood."""
    await send(os.environ["BENCH_RECORDS"], NEWSLETTER)


@client.task(queue=QUEUE, kind=RESET)
async def send_reset(to: str, tenant: int) -> None:
    """Send an e-mail that somebody is waiting for."""
    await send(os.environ["BENCH_RECORDS"], RESET)
