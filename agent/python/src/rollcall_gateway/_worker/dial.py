"""Opens a device's WebSocket with the `websockets` library, which handles proxies, TLS and redirects."""

from __future__ import annotations

import asyncio
import re
import socket
from contextlib import suppress
from functools import partial
from typing import NamedTuple, cast

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidProxy, InvalidStatus
from websockets.typing import Subprotocol

from .._core import limits
from .._credentials import Tls, Token
from .._exceptions import reason
from .._session.messages import CloseCode
from .._version import __version__

SUBPROTOCOL = Subprotocol("rollcall.device.v1")
ATTACH_PATH = "/v1/attach"

_LOCAL = re.compile(r"wss?://(localhost|127\.[\d.]+|\[::1\])[:/]", re.IGNORECASE)
#: Matches credentials in a URL, for redaction. Errors about a malformed proxy quote the whole URL.
_USER_INFO = re.compile(r"(?<=://)\S*@")
_HTTP_CODES = {401: CloseCode.UNAUTHENTICATED, 403: CloseCode.FORBIDDEN}


class Opened(NamedTuple):
    """A connection whose handshake has succeeded."""

    transport: asyncio.Transport
    #: The bytes that arrived after the handshake.
    received: bytes


class NotOpened(NamedTuple):
    """Why a connection could not be opened."""

    message: str
    code: CloseCode = CloseCode.UNSPECIFIED
    is_final: bool = False


class _Handshake(ClientConnection):
    """Performs only the handshake, and keeps the frames that follow it for the protocol that takes over."""

    received = b""

    def data_received(self, data: bytes) -> None:
        """Passes the response on line by line, so that the library never consumes a frame."""
        at = 0
        while at < len(data) and not (self.response and self.response.status_code == 101):
            end = data.find(b"\n", at) + 1 or len(data)
            super().data_received(data[at:end])
            at = end
        self.received += data[at:]


class Dialler:
    """Opens connections with a device's current credentials."""

    def __init__(self, token: Token, tls: Tls) -> None:
        self._token = token
        self._tls = tls

    async def dial(self, server: str) -> Opened | NotOpened:
        """Connects to `server`. The caller must take over the transport before it yields to the event loop."""
        try:
            connection = cast(_Handshake, await self._connect(server))
        except InvalidStatus as error:
            status = error.response.status_code
            hint = "; check that this is the device port of a node" if status == 404 else ""
            code = _HTTP_CODES.get(status, CloseCode.UNSPECIFIED)
            return NotOpened(f"{server} responded with HTTP {status}{hint}", code)
        except Exception as error:  # noqa: BLE001 any dial failure leads to a retry
            return NotOpened(f"failed to connect to {server}: {_USER_INFO.sub('***@', reason(error))}")
        if connection.response and connection.response.headers.get("rollcall-key-revoked") == "true":
            connection.transport.abort()
            return NotOpened("the device's key was revoked", CloseCode.UNAUTHENTICATED, is_final=True)
        _limit_unsent(connection.transport)
        return Opened(connection.transport, connection.received)

    async def _connect(self, server: str) -> ClientConnection:
        scheme, _, rest = server.partition("://")
        url = f"{scheme.replace('http', 'ws')}://{rest}{ATTACH_PATH}"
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
            # The protocol has its own heartbeats and compression.
            ping_interval=None,
            compression=None,
            create_connection=_Handshake,
        )
        try:
            # Use the proxy from the environment, except for loopback addresses.
            return await dial(proxy=None if _LOCAL.match(url) else True)
        except InvalidProxy as error:
            if "://" in error.proxy:
                raise
            # Accept `https_proxy=HOST:PORT` without a scheme, as curl and pip do.
            return await dial(proxy=f"http://{error.proxy}")


def _limit_unsent(transport: asyncio.Transport) -> None:
    """Keeps large results out of the socket's buffer, where the platform allows it."""
    if hasattr(socket, "TCP_NOTSENT_LOWAT") and not transport.is_closing():
        with suppress(OSError):
            connection = transport.get_extra_info("socket")
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, limits.UNSENT_BYTES)
