"""A worker whose handlers record each run, and then do what the job's script says."""

import asyncio
import os
import signal
import sys
import time

import psycopg

import awa

QUEUES = ("default", "other")
TIMED = {"queue": "timed", "max_workers": 4, "deadline_seconds": 1}
RECORD = "INSERT INTO runs VALUES (%s, %s)"
COUNT = "SELECT count(*) FROM runs WHERE (account, event) = (%s, %s)"
# Long enough for the retry and the next job, if the key didn't wait.
LATE_S = 1.5


async def main(url):
    settings = awa.Settings(heartbeat_interval_s=0.2)
    async with awa.AsyncClient(url, settings=settings) as client:

        @client.task(kind="apply")
        async def apply(job: awa.Job, account: int, event: int, script: list[str]):
            async with client.connection() as conn:
                await conn.execute(RECORD, [account, event])
                (runs,) = await (await conn.execute(COUNT, [account, event])).fetchone()
            match script[runs - 1 : runs]:
                case ["error"]:
                    raise ConnectionError("staged")
                case ["fail"]:
                    raise awa.TerminalError("staged")
                case ["snooze"]:
                    return awa.Snooze(0.01)
                case ["callback"]:
                    return awa.WaitForCallback(await job.register_callback(timeout_seconds=600))
                case ["kill"]:
                    os.kill(os.getpid(), signal.SIGKILL)
            return None

        @client.task(kind="apply_plain")
        def apply_plain(job: awa.Job, account: int, event: int, script: list[str]):
            with psycopg.connect(url, autocommit=True) as conn:
                conn.execute(RECORD, [account, event])
                (runs,) = conn.execute(COUNT, [account, event]).fetchone()
                match script[runs - 1 : runs]:
                    case ["error"]:
                        raise ConnectionError("staged")
                    case ["fail"]:
                        raise awa.TerminalError("staged")
                    case ["late"]:
                        while not job.should_stop():
                            time.sleep(0.05)
                        time.sleep(LATE_S)
                        conn.execute("INSERT INTO runs VALUES (%s, %s, true)", [account, event])

        await client.start([TIMED, *((queue, 4) for queue in QUEUES)])
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
