"""A contestant's side of the protocol in ../README.md."""

import asyncio
import json
import sys
from contextlib import asynccontextmanager
from types import SimpleNamespace

import uvloop


def serve(**kinds):
    """Runs jobs until standard input is closed."""
    while line := sys.stdin.readline():
        job = SimpleNamespace(**json.loads(line))
        job.body = job.body.encode()
        uvloop.run(kinds[job.kind](job))
        print("closed", flush=True)


@asynccontextmanager
async def measured():
    """Marks the part of a job that is measured."""
    await _exchange("ready", "go")
    yield
    await _exchange("done", "close")


async def _exchange(said, expected):
    print(said, flush=True)
    heard = (await asyncio.to_thread(sys.stdin.readline)).strip()
    if heard != expected:
        raise RuntimeError(f"expected {expected!r}, read {heard!r}")


async def for_each_message(job, send):
    """Sends each message, with up to `window` sends in flight."""
    messages = iter(range(job.messages))

    async def sender():
        for _ in messages:
            await send()

    await asyncio.gather(*(sender() for _ in range(job.window)))


class Tally:
    """Counts deliveries until there was one for every message."""

    def __init__(self, job):
        self._left = job.messages
        self._delivered = asyncio.Event()
        self._started = asyncio.Event()
        self._complete = asyncio.Event()

    async def handle(self):
        """Waits for the measurement to start, then counts a delivery."""
        if not self._started.is_set():
            self._delivered.set()
            await self._started.wait()
        self._left -= 1
        if self._left == 0:
            self._complete.set()

    async def measure(self):
        """Measures a consumer from its first delivery to its last."""
        await self._delivered.wait()
        async with measured():
            self._started.set()
            await self._complete.wait()
