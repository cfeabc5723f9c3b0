"""Enqueue receipts, as your web application would: `python enqueue.py ORDER_ID…`."""

import asyncio
import sys

from shop import client, send_receipt


async def enqueue_receipts(order_ids: list[int]) -> None:
    async with client:
        for order_id in order_ids:
            await send_receipt.enqueue(order_id)


if __name__ == "__main__":
    asyncio.run(enqueue_receipts([int(word) for word in sys.argv[1:]]))
