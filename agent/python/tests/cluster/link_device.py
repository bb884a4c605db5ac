"""The Python device of the link matrix in `cluster-tests`. Usage: link_device.py ID GROUP URL,URL GRACE_SECONDS"""

import asyncio
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "src"))

from rollcall_gateway import Device

name, group, urls, grace = sys.argv[1:]
device = Device(name, group=group, capacity=16)


@device.action
async def echo(value):
    return value


@device.action
async def zeros(length):
    return bytes(int(length))


@device.action
async def pattern(length):
    for start in range(0, int(length), 10_000):
        yield bytes(index % 251 for index in range(start, min(start + 10_000, int(length))))


asyncio.run(device.serve(urls.split(","), stop_on_sigterm=True, grace=int(grace)))
