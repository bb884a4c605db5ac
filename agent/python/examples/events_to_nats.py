"""Forwards all device events to a NATS JetStream stream, so that they can be read later.

    pip install ./agent/python nats-py
    ROLLCALL_TOKEN_FILE=events.token python events_to_nats.py https://rollcall.example.com:7400 nats://127.0.0.1:4222

Without `ROLLCALL_TOKEN_FILE`, no token is sent. The script retries while a node or the NATS server
is unreachable. Run two instances for availability: they share the events through a queue, and one
takes over while the other is disconnected.
"""

import asyncio
import json
import math
import os
import sys
from base64 import b64encode
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from uuid import uuid4

import nats
from nats.js import JetStreamContext

from rollcall_gateway import AsyncClient, DeviceEvent


def as_text(value: bytes | datetime) -> str:
    return b64encode(value).decode() if isinstance(value, bytes) else value.isoformat()


async def write(stream: JetStreamContext, event: DeviceEvent) -> None:
    text = json.dumps(asdict(event), default=as_text).encode()
    # JetStream de-duplicates by message id for two minutes, so retries are stored only once.
    headers = {"Nats-Msg-Id": str(uuid4())}
    while True:
        with suppress(nats.errors.Error):
            await stream.publish("rollcall.events", text, headers=headers)
            return
        await asyncio.sleep(1)


async def main(node: str, server: str) -> None:
    stream = (await nats.connect(server, max_reconnect_attempts=-1)).jetstream()
    await stream.add_stream(name="events", subjects=["rollcall.events"])
    async with AsyncClient(node, token_file=os.environ.get("ROLLCALL_TOKEN_FILE")) as client:
        async for event in client.events(queue="nats", timeout=math.inf):
            await write(stream, event)


asyncio.run(main(*sys.argv[1:]))
