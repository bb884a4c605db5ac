"""Calls an echo in a closed loop, with the Python package or, for a `nats:` URL, with nats-py.

usage: caller URL GROUP_OR_SUBJECT IN_FLIGHT BYTES SECONDS

It warms up for half of SECONDS and prints a line. It then measures for SECONDS, prints the number
of calls and the elapsed seconds, and waits to be killed, so that its CPU time can still be read.
"""

import asyncio
import os
import sys
import time
from collections.abc import Awaitable, Callable
from operator import attrgetter

import nats
from rollcall_gateway import AsyncClient


async def main(url: str, target: str, in_flight: str, size: str, seconds: str) -> None:
    """Runs the warm-up and the measurement."""
    payload = os.urandom(int(size))
    call: Callable[[], Awaitable[object]]
    if url.startswith("nats:"):
        connection = await nats.connect(url)
        call, reply_bytes = lambda: connection.request(target, payload, timeout=10), attrgetter("data")
    else:
        client = AsyncClient(url)
        call, reply_bytes = lambda: client.call(target, "echo", payload, timeout=10), attrgetter("value")

    async def call_until(deadline: float) -> int:
        calls = 0
        while time.monotonic() < deadline:
            if reply_bytes(await call()) != payload:
                raise ValueError("the reply differs from the payload")
            calls += 1
        return calls

    for duration in (float(seconds) / 2, float(seconds)):
        began = time.monotonic()
        calls = await asyncio.gather(*(call_until(began + duration) for _ in range(int(in_flight))))
        print(sum(calls), time.monotonic() - began, flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
