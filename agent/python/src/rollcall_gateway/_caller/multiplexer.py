"""Opens and replaces the call stream to one node, and decides when calls go by HTTP instead.

Opening has two phases. If connecting fails, the call does not also try HTTP, so an unreachable node
costs only one connection attempt. If the WebSocket handshake fails, no call has been sent yet, and
calls use HTTP until the next handshake is allowed.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import math
import os
import time
from contextlib import suppress
from functools import partial

from .._credentials import Tls
from .._exceptions import reason
from .._version import __version__
from . import limits
from .attempts import Broken
from .call_stream import CallStream
from .caller import Node
from .connect import connect_to
from .failure import json_object
from .http1 import BadResponse, Response, parse_head

SUBPROTOCOL = "rollcall.invoke.v1"
#: The constant from which a server derives `sec-websocket-accept` (RFC 6455, section 1.3).
_ACCEPT_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


def token_expiry(token: str | None) -> float:
    """Returns the `exp` claim of a JWT as a Unix time, or infinity for any other token."""
    parts = (token or "").split(".")
    if len(parts) == 3:
        with suppress(ValueError, OverflowError):
            expiry = (json_object(base64.urlsafe_b64decode(parts[1] + "==")) or {}).get("exp")
            if isinstance(expiry, (int, float)):
                return float(expiry)
    return math.inf


class _Handshake(asyncio.Protocol):
    """Sends the upgrade request, and hands the transport to `stream` if the node accepts it."""

    def __init__(self, node: Node, stream: CallStream) -> None:
        #: The response's status, or 0 if there is none.
        self.status = 0
        self._node = node
        self._stream = stream
        self._key = base64.b64encode(os.urandom(16))
        self._received = bytearray()
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._transport = transport
        lines = [
            f"GET {self._node.prefix}/v1/calls HTTP/1.1",
            f"host: {self._node.authority}",
            f"user-agent: rollcall-python/{__version__}",
            "connection: upgrade",
            "upgrade: websocket",
            "sec-websocket-version: 13",
            f"sec-websocket-key: {self._key.decode()}",
            f"sec-websocket-protocol: {SUBPROTOCOL}",
        ]
        if self._stream.token:
            lines.append(f"authorization: Bearer {self._stream.token}")
        transport.write("\r\n".join(lines).encode() + b"\r\n\r\n")

    def data_received(self, data: bytes) -> None:
        searched = max(len(self._received) - 3, 0)
        self._received += data
        end = self._received.find(b"\r\n\r\n", searched)
        if end < 0 and len(self._received) < limits.HEADER_BYTES:
            return
        with suppress(BadResponse):
            response = parse_head(self._received[: max(end, 0)].decode("latin-1").split("\r\n"))
            self.status = response.status
            if self._is_accepted(response) and not self._stream.is_retired:
                self._stream.take_over(self._transport, bytes(self._received[end + 4 :]), limits.STREAM_BUFFER_BYTES)
                return
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 the HTTP request reports the cause
        self._stream.close()

    def _is_accepted(self, response: Response) -> bool:
        digest = hashlib.sha1(self._key + _ACCEPT_GUID, usedforsecurity=False).digest()
        return (
            response.status == 101
            and response.headers.get("sec-websocket-accept") == base64.b64encode(digest).decode()
            and response.headers.get("sec-websocket-protocol") == SUBPROTOCOL
        )


class _Opening:
    """An attempt to open a stream."""

    def __init__(self, stream: CallStream) -> None:
        self.stream = stream
        #: Completes with the time at which the connection was established, or with the failure.
        self.connected: asyncio.Future[float | Broken] = asyncio.get_running_loop().create_future()
        self.task: asyncio.Task[None] | None = None


class HandshakeDelay:
    """Keeps calls on HTTP after a failed handshake. The event loops of a client share one for each node."""

    #: The earliest time for the next handshake.
    until = 0.0


class Multiplexer:
    """The call streams from one event loop to one node: the current one, and retired ones with pending calls."""

    def __init__(self, node: Node, delay: HandshakeDelay, tls: Tls, *, accept_gzip: bool) -> None:
        #: The newest stream that was opened. It may have been retired since.
        self.stream: CallStream | None = None
        self._node = node
        self._delay = delay
        self._tls = tls
        self._accept_gzip = accept_gzip
        self._opening: _Opening | None = None
        self._retired: list[CallStream] = []
        #: The earliest time for replacing an open stream.
        self._replace_from = 0.0

    async def stream_for(
        self, token: str | None, connect_timeout: float, deadline: float
    ) -> CallStream | Broken | None:
        """Returns the stream for `token`, and opens it if necessary. Returns None if the call must go by HTTP."""
        stream = self.stream
        if stream and stream.is_open and stream.token == token:
            return stream
        opening = self._opening or self._begin(token)
        if opening is None or opening.stream.token != token:
            return None
        if not opening.connected.done():
            await asyncio.wait([opening.connected], timeout=connect_timeout)
        if not opening.connected.done():
            return self._unreachable(TimeoutError())
        connected = opening.connected.result()
        if isinstance(connected, Broken):
            return connected
        # A proxy may never respond to the handshake, so keep most of the call's time for HTTP.
        now = time.monotonic()
        max_wait = min(connected + limits.HANDSHAKE_WAIT - now, (deadline - now) * limits.HANDSHAKE_SHARE)
        if max_wait > 0 and not opening.stream.ready.done():
            await asyncio.wait([opening.stream.ready], timeout=max_wait)
        return opening.stream if opening.stream.is_open else None

    def retire(self) -> None:
        """Closes each stream once its calls have ended."""
        if self._opening and self._opening.task and not self._opening.stream.is_open:
            self._opening.task.cancel()
        for stream in (self.stream, self._opening and self._opening.stream):
            if stream:
                stream.retire()

    def close(self) -> None:
        """Closes all streams immediately."""
        self.retire()
        for stream in (self.stream, *self._retired):
            if stream:
                stream.close()

    def _begin(self, token: str | None) -> _Opening | None:
        now = time.monotonic()
        # Limit the rate of handshakes, because a token function may return a new token for each
        # call.
        if now < self._delay.until or (self.stream and self.stream.is_open and now < self._replace_from):
            return None
        expiry = token_expiry(token)
        if expiry - limits.TOKEN_MARGIN < time.time():
            return None
        self._replace_from = now + limits.STREAM_REPLACE_INTERVAL
        opening = _Opening(CallStream(self._node.authority, token, expiry, accept_gzip=self._accept_gzip))
        self._opening = opening
        opening.task = asyncio.create_task(self._open(opening))
        opening.task.add_done_callback(lambda _: self._end_opening(opening))
        return opening

    async def _open(self, opening: _Opening) -> None:
        node = self._node
        stream = opening.stream
        try:
            wrap = partial(asyncio.get_running_loop().create_connection, lambda: _Handshake(node, stream))
            transport, handshake = await connect_to(node, self._tls, wrap)
        except (OSError, asyncio.TimeoutError) as error:
            self._opening = None
            opening.connected.set_result(self._unreachable(error))
            return
        opening.connected.set_result(time.monotonic())
        try:
            await asyncio.wait([stream.ready], timeout=limits.HANDSHAKE_TIMEOUT)
        finally:
            self._opening = None
            # A stream that has already taken calls must finish them, even if it was retired since.
            was_opened = stream.is_open or stream.last_tag > 0
            if was_opened:
                self._replace(stream)
            else:
                transport.abort()
        if not was_opened:
            # A node that rejects a token, is overloaded or is restarting may soon accept a handshake.
            status = handshake.status
            is_temporary = stream.ready.done() and (status in (0, 101, 401, 403, 429, 502, 503, 504))
            delay = limits.HANDSHAKE_RETRY if is_temporary else limits.HANDSHAKE_UNSUPPORTED_RETRY
            self._delay.until = time.monotonic() + delay

    def _end_opening(self, opening: _Opening) -> None:
        """Releases the calls that wait for an attempt, even if it was cancelled."""
        if self._opening is opening:
            self._opening = None
        if not opening.connected.done():
            opening.connected.set_result(0.0)
        if opening.stream is not self.stream:
            opening.stream.retire()

    def _replace(self, stream: CallStream) -> None:
        if self.stream:
            self.stream.retire()
            self._retired = [old for old in (*self._retired, self.stream) if old.is_connected]
        self.stream = stream

    def _unreachable(self, error: Exception) -> Broken:
        return Broken(f"failed to connect to {self._node.authority}: {reason(error)}", was_sent=False)
