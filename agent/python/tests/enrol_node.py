"""A mock node that also serves `/v1/enrol`, and accepts `CONNECT` requests as a proxy to itself."""

import asyncio
import json
import time
from base64 import b64decode, urlsafe_b64decode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from email.utils import formatdate
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from device_node import Node, Peer
from websockets.asyncio.server import serve

ACCEPTED = (200, {"cluster_id": "k", "groups": ["g"]})
REFUSED = (401, {"code": "unauthenticated", "message": "the token is used up"})


class EnrolNode(Node):
    def __init__(self) -> None:
        super().__init__()
        #: Maps a request to a status and a body, or to None to drop the connection.
        self.respond = lambda _: ACCEPTED
        self.requests: list[dict[str, str]] = []
        self.tunnels: list[str] = []
        self.clock_ahead = 0.0
        self.is_key_revoked = False
        self.websocket_port = 0

    def _date(self) -> str:
        return formatdate(time.time() + self.clock_ahead, usegmt=True)

    def _add_headers(self, _connection, _request, response) -> None:
        del response.headers["Date"]
        response.headers["Date"] = self._date()
        if self.is_key_revoked:
            response.headers["rollcall-key-revoked"] = "true"

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            head = await reader.readuntil(b"\r\n\r\n")
            if head.startswith(b"CONNECT "):
                self.tunnels.append(head.split()[1].decode())
                writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                head = await reader.readuntil(b"\r\n\r\n")
            if head.split()[1] == b"/v1/enrol":
                body = await reader.readexactly(int(head.split(b"content-length: ")[1].split()[0]))
                writer.write(self._response(body))
            else:
                from_node, to_node = await asyncio.open_connection("127.0.0.1", self.websocket_port)
                to_node.write(head)
                await asyncio.gather(_copy(reader, to_node), _copy(from_node, writer))
        writer.close()

    def _response(self, body: bytes) -> bytes:
        response = (405, "")
        if body:
            self.requests.append(json.loads(body))
            response = self.respond(self.requests[-1])
        if response is None:
            return b""
        status, content = response
        text = content if isinstance(content, str) else json.dumps(content)
        return f"HTTP/1.1 {status} X\r\ndate: {self._date()}\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(65_536):
            writer.write(data)
    finally:
        writer.close()


@asynccontextmanager
async def enrol_node() -> AsyncIterator[EnrolNode]:
    mock = EnrolNode()
    options = {"subprotocols": ["rollcall.device.v1"], "process_response": mock._add_headers}
    async with serve(mock._take, "127.0.0.1", 0, **options) as websockets:
        mock.websocket_port = websockets.sockets[0].getsockname()[1]
        async with await asyncio.start_server(mock._accept, "127.0.0.1", 0) as server:
            mock.url = f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            yield mock


def verified(source: Peer | str, public_key: str) -> dict[str, Any]:
    """Verifies a JWT, or the one that a connection presented. Returns its header fields and claims."""
    token = source if isinstance(source, str) else source.socket.request.headers["authorization"].split()[1]
    header, claims, signature = (urlsafe_b64decode(part + "==") for part in token.split("."))
    Ed25519PublicKey.from_public_bytes(b64decode(public_key)).verify(signature, token.rpartition(".")[0].encode())
    return {**json.loads(header), **json.loads(claims)}
