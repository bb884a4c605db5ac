"""A device that uses the Python package. `harness.devices` describes its actions.

usage: device URL NAME CAPACITY HEARTBEAT_SECONDS    (a heartbeat of 0 selects the default)
"""

import asyncio
import sys

from rollcall_gateway import Device, Reply

from programs import content


def main(url: str, name: str, capacity: str, heartbeat: str) -> None:
    """Serves until the process is killed."""
    device = Device(name, group=name, capacity=int(capacity))

    @device.action
    async def echo(payload: bytes) -> bytes:
        return payload

    @device.action
    async def zeros(size: bytes) -> bytes:
        return bytes(int(size))

    @device.action
    async def sleep(seconds: bytes) -> bytes:
        await asyncio.sleep(float(seconds))
        return b""

    @device.action("content")
    async def generate(request: bytes) -> Reply:
        return Reply(*content.generate(request))

    asyncio.run(device.serve(url, heartbeat=int(heartbeat) or None))


if __name__ == "__main__":
    main(*sys.argv[1:])
