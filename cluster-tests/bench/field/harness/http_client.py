"""A minimal HTTP/1.1 client with keep-alive connections, used for both Rollcall and the baseline servers.

It sends each request in one write and never retries, so a measured call is exactly one exchange.
"""

import asyncio
import copy
import gzip
import ssl
import time
from dataclasses import dataclass

from harness.errors import BenchmarkError

_TIMEOUT_SECONDS = 120

_Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True)
class Response:
    """A response with its decompressed body. `seconds` includes the decompression."""

    status: int
    headers: dict[str, str]
    body: bytes
    seconds: float

    def describe(self) -> str:
        """Returns the status and the start of the body, for error messages."""
        return f"status {self.status}, {len(self.body)} bytes: {self.body[:300]!r}"


class HttpClient:
    """A pool of connections to one server. Each request uses the most recently used idle connection."""

    def __init__(self, host: str, port: int, *, tls: ssl.SSLContext | None = None) -> None:
        self._host = host
        self._port = port
        self._tls = tls
        self._headers = f"host: {host}:{port}\r\n"
        self._idle: list[_Connection] = []

    def accepting_gzip(self) -> "HttpClient":
        """Returns a client that shares this client's connections, and accepts compressed replies."""
        client = copy.copy(self)
        client._headers += "accept-encoding: gzip\r\n"
        return client

    async def call(self, path: str, payload: bytes, expected: bytes) -> float:
        """Posts `payload`, verifies the reply, and returns the latency in seconds."""
        response = await self.request("POST", path, payload)
        if response.status != 200 or response.body != expected:
            raise BenchmarkError(f"POST {path} did not return the expected reply: {response.describe()}")
        return response.seconds

    async def request(
        self, method: str, path: str, body: bytes = b"", content_type: str = "application/octet-stream"
    ) -> Response:
        """Sends a request, and returns the response whatever its status."""
        head = f"{method} {path} HTTP/1.1\r\n{self._headers}content-length: {len(body)}\r\n"
        message = f"{head}content-type: {content_type}\r\n\r\n".encode() + body
        began = time.perf_counter()
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                status, headers, reply = await self._exchange(message)
        except (TimeoutError, asyncio.IncompleteReadError) as error:
            raise BenchmarkError(f"{method} {path} received no complete response: {error!r}") from error
        if headers.get("content-encoding") == "gzip":
            reply = gzip.decompress(reply)
        return Response(status, headers, reply, time.perf_counter() - began)

    async def _exchange(self, message: bytes) -> tuple[int, dict[str, str], bytes]:
        reader, writer = await self._connection()
        try:
            writer.write(message)
            status_line, headers = await read_head(reader)
            body = await reader.readexactly(int(headers["content-length"]))
        except BaseException:
            writer.close()
            raise
        if headers.get("connection") == "close":
            writer.close()
        else:
            self._idle.append((reader, writer))
        return int(status_line.split()[1]), headers, body

    async def _connection(self) -> _Connection:
        while self._idle:
            reader, writer = self._idle.pop()
            if not reader.at_eof():
                return reader, writer
            writer.close()
        return await asyncio.open_connection(self._host, self._port, ssl=self._tls, limit=1 << 24)


async def read_head(reader: asyncio.StreamReader) -> tuple[str, dict[str, str]]:
    """Reads the first line and the headers of a request or response. Names are in lower case."""
    first_line, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").rstrip().split("\r\n")
    fields = (line.partition(":") for line in lines)
    return first_line, {name.lower(): value.strip() for name, _, value in fields}
