"""A device of the upgrade test. Usage: device.py EXECUTIONS URL,URL"""

import asyncio
import sys

from rollcall_gateway import Device

executions, urls = sys.argv[1:]
device = Device("python", group="fleet", capacity=16)


def record(payload: bytes) -> None:
    with open(executions, "ab") as file:
        file.write(payload)


@device.action
async def work(payload: bytes) -> bytes:
    record(payload)
    await asyncio.sleep(0.3)
    return payload


asyncio.run(device.serve(*urls.split(",")))
