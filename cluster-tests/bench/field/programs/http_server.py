"""A plain HTTP/1.1 keep-alive server with the devices' actions at `/echo`, `/sleep` and `/content`.

usage: http_server PORT

It compresses JSON if the request accepts gzip.
"""

import asyncio
import contextlib
import gzip
import sys

from harness.http_client import read_head
from programs import content

GZIP_LEVEL = 1
"""The default of nginx."""


async def handle(path: str, payload: bytes) -> tuple[bytes, str]:
    """Returns the reply and its media type."""
    if path == "/content":
        return content.generate(payload)
    if path == "/sleep":
        await asyncio.sleep(float(payload))
        return b"", "application/octet-stream"
    return payload, "application/octet-stream"


async def serve_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Responds to requests until the client disconnects."""
    with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            request_line, headers = await read_head(reader)
            payload = await reader.readexactly(int(headers.get("content-length", 0)))
            reply, media_type = await handle(request_line.split()[1], payload)
            head = f"HTTP/1.1 200 OK\r\ncontent-type: {media_type}\r\n"
            if media_type == "application/json" and "gzip" in headers.get("accept-encoding", ""):
                reply = await asyncio.to_thread(gzip.compress, reply, GZIP_LEVEL)
                head += "content-encoding: gzip\r\n"
            writer.write(f"{head}content-length: {len(reply)}\r\n\r\n".encode() + reply)
            await writer.drain()


async def main(port: int) -> None:
    """Serves until the process is killed."""
    server = await asyncio.start_server(serve_connection, "0.0.0.0", port, limit=1 << 24)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
