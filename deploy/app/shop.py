"""The application's tasks. Replace them with your own."""

import asyncio

import awa

client = awa.AsyncClient()  # uses AWA_DATABASE_URL


@client.task(queue="email")
async def send_receipt(order_id: int) -> str:
    await asyncio.sleep(0.5)  # stands for the request to a mail provider
    return f"sent the receipt of order {order_id}"


@client.task(queue="bulk")
async def send_newsletter(customer_id: int) -> str:
    await asyncio.sleep(0.5)
    return f"sent the newsletter to customer {customer_id}"
