"""Many idle MQTT 3.1.1 devices in this process, which reconnect when they lose their server."""

import asyncio
import contextlib
import itertools
from collections.abc import Sequence

from harness.nodes import LOOPBACK

RETRY_SECONDS = 1
"""The delay after a failed attempt, which is the default of MQTT.js and the first one of paho-mqtt."""

_CONNECT_TIMEOUT_SECONDS = 10
# The first connections are not measured, so they are paced to fit any server's accept backlog.
_FIRST_CONNECTS_PER_SECOND = 400
_KEEP_ALIVE_SECONDS = 1200
_CONNACK = b"\x20\x02\x00\x00"
_SUBACK = b"\x90\x03\x00\x01\x00"


def _string(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


def _packet(first_byte: int, body: bytes) -> bytes:
    """Encodes a packet whose body is shorter than 128 bytes."""
    return bytes([first_byte, len(body)]) + body


class Fleet:
    """Devices that stay connected for the life of an `async with` block."""

    def __init__(self, size: int, ports: Sequence[int]) -> None:
        """The devices connect to the first of `ports`. When they lose it, they spread over the others."""
        self.size = size
        self._ports = ports
        self._subscribed = dict.fromkeys(ports, 0)
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> "Fleet":
        self._tasks = [asyncio.create_task(self._run_device(number)) for number in range(self.size)]
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)

    async def is_connected(self) -> bool:
        """Returns whether all devices have subscribed on the first port."""
        return self._subscribed[self._ports[0]] == self.size

    async def has_moved(self) -> bool:
        """Returns whether all devices have subscribed on the other ports."""
        return sum(self._subscribed[port] for port in self._ports[1:]) == self.size

    async def _run_device(self, number: int) -> None:
        first, *others = self._ports
        await asyncio.sleep(number / _FIRST_CONNECTS_PER_SECOND)
        while not await self._serve(number, first):
            await asyncio.sleep(RETRY_SECONDS)
        for attempt in itertools.count(number):
            await self._serve(number, others[attempt % len(others)])
            await asyncio.sleep(RETRY_SECONDS)

    async def _serve(self, number: int, port: int) -> bool:
        """Connects, subscribes and waits for the connection to close. Returns whether it had subscribed."""
        has_subscribed = False
        with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.ExitStack() as cleanup:
            async with asyncio.timeout(_CONNECT_TIMEOUT_SECONDS):
                reader, writer = await asyncio.open_connection(LOOPBACK, port)
                cleanup.callback(writer.close)
                # Protocol level 4, and the flags for a user name and a clean session.
                head = _string("MQTT") + b"\x04\x82" + _KEEP_ALIVE_SECONDS.to_bytes(2)
                writer.write(_packet(0x10, head + _string(f"idle-{number}") + _string("idle")))
                if await reader.readexactly(len(_CONNACK)) == _CONNACK:
                    writer.write(_packet(0x82, b"\x00\x01" + _string("call/#") + b"\x00"))
                    has_subscribed = await reader.readexactly(len(_SUBACK)) == _SUBACK
            if has_subscribed:
                self._subscribed[port] += 1
                await reader.read()
        self._subscribed[port] -= has_subscribed
        return has_subscribed
