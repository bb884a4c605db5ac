"""Tests the JetStream example against a real NATS server."""

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from base64 import b64decode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import nats
from nats import NATS

from rollcall_gateway import Device

PACKAGE = Path(__file__).parents[2]
API, DEVICES = os.environ["ROLLCALL_API"].split(), os.environ["ROLLCALL_DEVICES"].split()
TIMEOUT = 120
NUMBERS = 200


def listens(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def server(directory: Path) -> Iterator[str]:
    """Runs a NATS server that stores its streams in the given directory."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = str(free.getsockname()[1])
    command = [os.environ["ROLLCALL_NATS_SERVER"], "-a", "127.0.0.1", "-p", port, "-js", "-sd", str(directory)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as running:
        try:
            until = time.monotonic() + TIMEOUT
            while not listens(int(port)) and time.monotonic() < until:
                time.sleep(0.05)
            yield f"nats://127.0.0.1:{port}"
        finally:
            running.terminate()


@contextmanager
def example(url: str) -> Iterator[None]:
    """Runs the example as a subprocess."""
    command = [sys.executable, str(PACKAGE / "examples/events_to_nats.py"), API[-1], url]
    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": str(PACKAGE / "src")}) as writer:
        try:
            yield
            assert writer.poll() is None, "the example exited unexpectedly"
        finally:
            writer.terminate()


def test_device_events_reach_jetstream(tmp_path: Path) -> None:
    async def scenario(url: str) -> None:
        device, client = Device("reporter", group="logged"), await nats.connect(url)
        serving = asyncio.create_task(device.serve(DEVICES[0]))
        assert await asyncio.wait_for(written(client, device), TIMEOUT) == list(range(NUMBERS))
        device.stop()
        await serving
        await client.close()

    with server(tmp_path) as url, example(url):
        asyncio.run(scenario(url))


async def written(client: NATS, device: Device) -> list[int]:
    """Emits numbers from the device, and returns those that reached the stream."""
    # The example may still be starting.
    seen = await client.subscribe("rollcall.events")
    while not seen.pending_msgs:
        device.emit("log", "begin")
        await asyncio.sleep(0.1)
    for number in range(NUMBERS):
        assert device.emit("log", number)
    events, numbers = await client.jetstream().pull_subscribe("rollcall.events"), []
    while len(numbers) < NUMBERS:
        for message in await events.fetch(50, timeout=TIMEOUT):
            event = json.loads(message.data)
            # Connect events from the nodes have no payload.
            value = json.loads(b64decode(event["payload"]) or b"null")
            numbers += [value] if isinstance(value, int) else []
            await message.ack()
    return numbers
