"""One WebSocket connection to a node."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from functools import partial

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidProxy, InvalidStatus
from websockets.typing import Subprotocol

from .._core import limits
from .._core.admission import SLOT
from .._core.events import Connected, Input, Lost, Received, Written
from .._credentials import Tls, Token
from .._exceptions import log_exception, reason
from .._session.codec import MalformedFrame
from .._session.messages import FROM_DEVICE, FROM_NODE, CloseCode, Event, Hello, decode_frame, encode_frame
from .._session.result_queue import ResultQueue
from .._version import __version__
from .event_room import EventRoom

SUBPROTOCOL = Subprotocol("rollcall.device.v1")
ATTACH_PATH = "/v1/attach"
#: Maximum size of an incoming frame. Ample for a chunk, or for a call's names and metadata.
FRAME_BYTES = 8 * 1024 * 1024
#: Maximum number of queued frames. Beyond it, the node is not reading and the connection is
#: dropped.
QUEUED_FRAMES = 131_072

_LOCAL = re.compile(r"wss?://(localhost|127\.[\d.]+|\[::1\])[:/]", re.IGNORECASE)
#: Matches credentials in a URL, for redaction. Errors about a malformed proxy quote the whole URL.
_USER_INFO = re.compile(r"(?<=://)\S*@")
_HTTP_CODES = {401: CloseCode.UNAUTHENTICATED, 403: CloseCode.FORBIDDEN}


def attach_url(server: str) -> str:
    """Returns the WebSocket URL at which `server` accepts devices."""
    scheme, _, rest = server.partition("://")
    return f"{scheme.replace('http', 'ws')}://{rest}{ATTACH_PATH}"


class Link:
    """A connection that dials, reads and writes in background tasks, and passes its inputs to `report`."""

    def __init__(self, connection: int, server: str, token: Token, tls: Tls, report: Callable[[Input], None]) -> None:
        self.queue = ResultQueue()
        #: The budget for events that are queued on this connection.
        self.event_room = EventRoom()
        self._id, self._server, self._token, self._tls = connection, server, token, tls
        self._report = report
        self._wake = asyncio.Event()
        self._is_ending = False
        self._socket: ClientConnection | None = None
        self._task = asyncio.create_task(self._run())

    def wake(self) -> None:
        """Wakes the writer after frames were queued, and aborts the connection if the queue is over its limit."""
        self._wake.set()
        if self._socket and len(self.queue) > QUEUED_FRAMES:
            self._socket.transport.abort()

    def emit(self, event: Event) -> None:
        """Queues an event that has already been charged to `event_room`."""
        self.queue.push(SLOT, event)
        self.wake()

    def end(self) -> None:
        """Closes the connection once the queue is empty."""
        self._is_ending = True
        self._wake.set()

    def drop(self) -> None:
        """Aborts the connection. The session remains resumable for the resume window."""
        if self._socket:
            self._socket.transport.abort()
        self._task.cancel()

    async def _run(self) -> None:
        try:
            self._socket = await self._dial()
        except InvalidStatus as error:
            status = error.response.status_code
            hint = "; check that this is the device port of a node" if status == 404 else ""
            message = f"{self._server} responded with HTTP {status}{hint}"
            self._report_lost(message, _HTTP_CODES.get(status, CloseCode.UNSPECIFIED))
            return
        except Exception as error:  # noqa: BLE001 any dial failure leads to a retry
            self._report_lost(f"failed to connect to {self._server}: {_USER_INFO.sub('***@', reason(error))}")
            return
        answer = self._socket.response
        if answer and answer.headers.get("rollcall-key-revoked") == "true":
            why = "the device's key was revoked"
            self._report(Lost(self._id, why, CloseCode.UNAUTHENTICATED, is_final=True))
            self._socket.transport.abort()
            return
        self._report(Connected(self._id))
        writer = asyncio.create_task(self._write(self._socket))
        try:
            self._report_lost(await self._read(self._socket))
        finally:
            writer.cancel()

    async def _dial(self) -> ClientConnection:
        url = attach_url(self._server)
        try:
            token = await asyncio.wait_for(self._token.get_async(), limits.TOKEN_TIMEOUT)
        except Exception as error:
            raise ConnectionError(f"failed to get a token: {reason(error)}") from error
        dial = partial(
            connect,
            url,
            subprotocols=[SUBPROTOCOL],
            additional_headers={"authorization": f"Bearer {token}"} if token else None,
            user_agent_header=f"rollcall-python/{__version__}",
            ssl=self._tls.context() if url.startswith("wss:") else None,
            open_timeout=limits.DIAL_TIMEOUT,
            close_timeout=limits.CLOSE_TIMEOUT,
            # Disable WebSocket pings, because the protocol has its own heartbeats. Disable
            # compression, because most payloads are small or already compressed.
            ping_interval=None,
            compression=None,
            max_size=FRAME_BYTES,
        )
        try:
            # Use the proxy from the environment, except for loopback addresses.
            return await dial(proxy=None if _LOCAL.match(url) else True)
        except InvalidProxy as error:
            if "://" in error.proxy:
                raise
            # Accept `https_proxy=HOST:PORT` without a scheme, as curl and pip do.
            return await dial(proxy=f"http://{error.proxy}")

    async def _read(self, socket: ClientConnection) -> str:
        """Reads frames until the connection ends, and returns the reason."""
        while True:
            try:
                message = await socket.recv()
                if isinstance(message, str):
                    raise MalformedFrame("unexpected text message")
                slot, body = decode_frame(FROM_NODE, message)
            except ConnectionClosed as closed:
                end = closed.rcvd
                if end:
                    return f"{self._server} closed the connection: {end.reason or end.code}"
                return f"the connection to {self._server} was lost: {reason(closed.__cause__ or closed)}"
            except MalformedFrame as error:
                socket.transport.abort()
                return f"{self._server} sent a malformed frame: {error}"
            if body is not None:
                self._report(Received(self._id, slot, body))

    async def _write(self, socket: ClientConnection) -> None:
        hello = Hello(limits.PROTOCOL, limits.PROTOCOL, f"rollcall-python/{__version__}", credit=True)
        try:
            await socket.send(encode_frame(FROM_DEVICE, 0, hello))
            while True:
                while frame := self.queue.pop():
                    await socket.send(encode_frame(FROM_DEVICE, frame.slot, frame.body))
                    if frame.call is not None:
                        self._report(Written(frame.call))
                    if isinstance(frame.body, Event):
                        self.event_room.give_back(frame.body)
                if self._is_ending:
                    await socket.close()
                    return
                self._wake.clear()
                await self._wake.wait()
        except ConnectionClosed:
            # The reader reports the lost connection.
            return
        except Exception as error:  # noqa: BLE001 the reader reports the lost connection, but not this cause
            log_exception(f"failed to send a frame to {self._server}", error)
        finally:
            socket.transport.abort()

    def _report_lost(self, message: str, code: CloseCode = CloseCode.UNSPECIFIED) -> None:
        self._report(Lost(self._id, message, code))
