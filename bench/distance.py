"""A proxy that makes a local server appear as far away as another data center."""

import asyncio
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from psycopg.conninfo import conninfo_to_dict, make_conninfo

PIECE_BYTES = 65_536


@contextmanager
def at_distance(url: str, round_trip_s: float) -> Iterator[str]:
    """Yield a URL of the same server whose answers take `round_trip_s` longer."""
    given: dict[str, Any] = conninfo_to_dict(url)
    server = f"{given['host']}/.s.PGSQL.{given['port']}"
    with tempfile.TemporaryDirectory() as folder:
        own = Path(folder, f".s.PGSQL.{given['port']}")
        opened, ended = threading.Event(), threading.Event()
        serving = _serve(str(own), server, round_trip_s, opened, ended)
        thread = threading.Thread(target=asyncio.run, args=[serving])
        thread.start()
        opened.wait()
        try:
            yield make_conninfo(**(given | {"host": folder}))
        finally:
            ended.set()
            thread.join()


async def _serve(
    own: str, server: str, round_trip_s: float, opened: threading.Event, ended: threading.Event
) -> None:
    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_unix_connection(server)
        try:
            await asyncio.gather(
                _delay(reader, requests, round_trip_s / 2),
                _delay(answers, writer, round_trip_s / 2),
            )
        except asyncio.CancelledError, ConnectionResetError:  # the measurement has ended
            return
        finally:
            requests.close()
            writer.close()

    proxy = await asyncio.start_unix_server(relay, own)
    opened.set()
    await asyncio.to_thread(ended.wait)
    proxy.close()  # `asyncio.run` then cancels the relays, which never end by themselves


async def _delay(source: asyncio.StreamReader, target: asyncio.StreamWriter, by_s: float) -> None:
    """Pass on each piece `by_s` seconds after it arrived. Later pieces don't wait for it."""
    loop = asyncio.get_running_loop()
    while piece := await source.read(PIECE_BYTES):
        loop.call_later(by_s, target.write, piece)
    await asyncio.sleep(by_s)
