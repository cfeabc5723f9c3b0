"""The worker of the demo. All kinds of webhooks have the same handler."""

import asyncio
import hmac
import os
from pathlib import Path
from typing import Any, Final

from awa.apps.client.client import AsyncClient
from awa.apps.demo import load
from awa.apps.demo.accounts import HANDLED, REFUSED, Ledger
from awa.apps.demo.load import InjectedFault
from awa.core.job import Job
from awa.core.outcome import RetryAfter, TerminalError

BUSY_DELAY_S: Final = 1.0

client = AsyncClient(os.environ["AWA_DATABASE_URL"])
_secret: Final = os.environ[load.SECRET_VARIABLE].encode()
_pace_s: Final = float(os.environ[load.PACE_VARIABLE])
_ledger: Final = Ledger(Path(os.environ[load.LEDGER_VARIABLE]))


async def handle(job: Job[dict[str, Any]]) -> RetryAfter | None:
    """Check the signature of a delivery."""
    body = load.canonical(job.args)
    signature = str(job.metadata[load.SIGNATURE_KEY])
    if not hmac.compare_digest(signature, load.sign(body, _secret)):
        _ledger.write(job.id, REFUSED)
        raise TerminalError("the signature doesn't match the body")
    match load.trouble(job.metadata[load.DELIVERY_KEY]) if job.attempt == 1 else InjectedFault.NONE:
        case InjectedFault.FAILS_ONCE:
            raise ConnectionError("the statistics store did not respond")
        case InjectedFault.BUSY:
            return RetryAfter(BUSY_DELAY_S)
    await asyncio.sleep(_pace_s)  # a real handler would wait for a service here
    _ledger.write(job.id, HANDLED)
    return None


for _kind in sorted({delivery.kind for delivery in load.deliveries()}):
    client.task(dict, kind=_kind)(handle)
