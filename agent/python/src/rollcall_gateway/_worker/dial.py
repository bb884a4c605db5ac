"""Opens a device's WebSocket with its current credentials."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, cast

from websockets.asyncio.client import ClientConnection
from websockets.exceptions import InvalidStatus
from websockets.typing import Subprotocol

from .._core import limits
from .._credentials import Tls, Token
from .._exceptions import reason
from .._session.messages import CloseCode
from .connect import KEY_REVOKED, NoCredentials, open_connection, redacted

if TYPE_CHECKING:
    from .._enrolment.device_key import DeviceKey

SUBPROTOCOL = Subprotocol("rollcall.device.v1")
ATTACH_PATH = "/v1/attach"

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
    """Opens connections with a device's current credentials, which are `key` if it is given."""

    def __init__(self, token: Token, tls: Tls, key: DeviceKey | None = None) -> None:
        self._token = token
        self._tls = tls
        self._key = key

    async def dial(self, server: str) -> Opened | NotOpened:
        """Connects to `server`. The caller must take over the transport before it yields to the event loop."""
        try:
            connection = cast(_Handshake, await self._connect(server))
            await self._check_response(connection)
        except NoCredentials as failure:
            return NotOpened(failure.message, failure.code, failure.is_final)
        except InvalidStatus as error:
            status = error.response.status_code
            hint = "; check that this is the device port of a node" if status == 404 else ""
            code = _HTTP_CODES.get(status, CloseCode.UNSPECIFIED)
            return NotOpened(f"{server} responded with HTTP {status}{hint}", code)
        except Exception as error:  # noqa: BLE001 any dial failure leads to a retry
            return NotOpened(f"failed to connect to {server}: {redacted(error)}")
        _limit_unsent(connection.transport)
        return Opened(connection.transport, connection.received)

    async def _check_response(self, connection: ClientConnection) -> None:
        # `Headers.get` raises if a proxy has repeated the header.
        items = connection.response.headers.raw_items() if connection.response else ()
        headers = {name.lower(): value for name, value in items}
        if self._key:
            self._key.handshake_completed(headers.get("date", ""))
        if headers.get("rollcall-key-revoked") == "true":
            connection.transport.abort()
            if self._key:
                raise await self._key.revoked()
            raise NoCredentials(KEY_REVOKED, CloseCode.UNAUTHENTICATED, is_final=True)

    async def _connect(self, server: str) -> ClientConnection:
        token = await (self._key.token(server) if self._key else self._bearer_token())
        return await open_connection(
            server,
            ATTACH_PATH,
            self._tls,
            subprotocols=[SUBPROTOCOL],
            additional_headers={"authorization": f"Bearer {token}"} if token else None,
            create_connection=_Handshake,
        )

    async def _bearer_token(self) -> str | None:
        try:
            return await asyncio.wait_for(self._token.get_async(), limits.TOKEN_TIMEOUT)
        except Exception as error:
            raise ConnectionError(f"failed to get a token: {reason(error)}") from error


def _limit_unsent(transport: asyncio.Transport) -> None:
    """Keeps large results out of the socket's buffer, where the platform allows it."""
    if hasattr(socket, "TCP_NOTSENT_LOWAT") and not transport.is_closing():
        with suppress(OSError):
            connection = transport.get_extra_info("socket")
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, limits.UNSENT_BYTES)
