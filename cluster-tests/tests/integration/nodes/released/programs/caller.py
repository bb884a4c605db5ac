"""A caller of the upgrade test. Usage: caller.py JOURNAL URL,URL DEVICE..."""

import asyncio
import itertools
import sys

from rollcall_gateway import AsyncClient, CallError

journal, urls, *devices = sys.argv[1:]


def record(device: str, result: str, detail: str = "") -> None:
    with open(journal, "a") as file:
        file.write(f"python\t{device}\t{result}\t{detail!r}\n")


async def call_forever(client: AsyncClient, device: str) -> None:
    for number in itertools.count():
        payload = f"python {device} {number}\n".encode()
        try:
            reply = await client.call("fleet", "work", payload, device=device)
            assert reply.payload == payload, reply
            record(device, "ok")
        except CallError as error:
            record(device, f"{error.outcome} {error.reason}", error.message)
            await asyncio.sleep(0.1)


async def main() -> None:
    async with AsyncClient(*urls.split(",")) as client:
        await asyncio.gather(*(call_forever(client, device) for device in devices))


asyncio.run(main())
