"""Echoes the requests on a NATS subject with nats-py, and prints a line once it is subscribed.

usage: nats_responder URL SUBJECT
"""

import asyncio
import sys

import nats
from nats.aio.msg import Msg


async def main(url: str, subject: str) -> None:
    """Serves until the process is killed."""

    async def echo(message: Msg) -> None:
        await message.respond(message.data)

    connection = await nats.connect(url)
    await connection.subscribe(subject, cb=echo)
    await connection.flush()
    print("ready", flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
