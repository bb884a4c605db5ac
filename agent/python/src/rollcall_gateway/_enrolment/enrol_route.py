"""The requests to `/v1/enrol` on a device port."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import suppress
from datetime import timezone
from email.utils import parsedate_to_datetime
from typing import Any, cast
from urllib.parse import quote, urlsplit

from websockets.asyncio.client import ClientConnection

from .._caller.http1 import BadResponse, Response, ResponseReader, encode_request
from .._core import limits
from .._credentials import Tls
from .._session.messages import CloseCode
from .._version import __version__
from .._worker.connect import NoCredentials, open_connection, redacted, uses_proxy

_PATH = "/v1/enrol"


class HttpExchange(ClientConnection):
    """Carries one HTTP request instead of a WebSocket handshake.

    Opening it with `websockets` gives the request exactly the proxy and TLS behaviour of the device's
    connection.
    """

    max_bytes: float = limits.ENROL_BYTES

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._reader = ResponseReader()
        self._received_bytes = 0
        self.result: asyncio.Future[Response | BadResponse] = asyncio.get_running_loop().create_future()

    async def handshake(self, *_args: object, **_kwargs: object) -> None:
        """Skips the WebSocket handshake."""

    def data_received(self, data: bytes) -> None:
        """Parses the response. Empty `data` means EOF."""
        if self.result.done():
            return
        self._received_bytes += len(data)
        try:
            if self._received_bytes > self.max_bytes:
                raise BadResponse(f"the response is longer than {self.max_bytes} bytes")
            if response := self._reader.feed(data):
                self.result.set_result(response)
        except BadResponse as error:
            self.result.set_result(error)

    def eof_received(self) -> None:
        """Lets the transport close."""

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 the response is truncated either way
        """Ends the response."""
        self.data_received(b"")


class EnrolRoute:
    """Sends enrolment requests, and tracks the nodes' clock."""

    def __init__(self, tls: Tls) -> None:
        self._tls = tls
        #: How many seconds the nodes' clock is ahead of the local clock.
        self.clock_offset = 0.0

    def set_clock(self, date: str) -> None:
        """Updates `clock_offset` from a `Date` header, unless that is malformed."""
        with suppress(ValueError, OverflowError):
            parsed = parsedate_to_datetime(date)
            self.clock_offset = parsed.replace(tzinfo=parsed.tzinfo or timezone.utc).timestamp() - time.time()

    async def read_clock(self, server: str) -> None:
        """Updates `clock_offset`, unless `server` cannot be reached."""
        with suppress(NoCredentials):
            await self._send(server, b"")

    async def enrol(self, server: str, request: dict[str, str]) -> None:
        """Binds a public key to a device.

        Raises:
            NoCredentials: The node has not confirmed the enrolment.
        """
        response = await self._send(server, json.dumps(request).encode())
        status, fields = response.status, _parse_object(response.body)
        if status == 200 and isinstance(fields.get("cluster_id"), str):
            return
        if status in (200, 404, 415):
            raise NoCredentials(
                f"{server} does not offer enrolment (HTTP {status}); check that this is the device port"
            )
        message = fields.get("message")
        if not isinstance(message, str):
            raise NoCredentials(f"failed to enrol: {server} responded with HTTP {status}")
        # A response without a node's error code comes from a proxy, so it is no verdict on the request.
        if status == 400 and fields.get("code") == "invalid_argument":
            raise NoCredentials(f"invalid enrolment request: {message}", CloseCode.INVALID)
        if status == 401 and fields.get("code") == "unauthenticated":
            raise NoCredentials(f"enrolment refused: {message}", CloseCode.UNAUTHENTICATED)
        raise NoCredentials(f"failed to enrol: {server} responded with HTTP {status}: {message!r}")

    async def _send(self, server: str, body: bytes) -> Response:
        try:
            response = await self._exchange(server, body)
        except Exception as error:
            raise NoCredentials(f"failed to enrol at {server}: {redacted(error)}") from error
        self.set_clock(response.headers.get("date", ""))
        return response

    async def _exchange(self, server: str, body: bytes) -> Response:
        """Sends a POST request with `body`, or a GET request if it is empty."""
        url = urlsplit(server)
        headers = {
            "content-type": "application/json",
            "user-agent": f"rollcall-python/{__version__}",
            "connection": "close",
        }
        target, host = quote(url.path + _PATH, safe="/%"), url.netloc.encode("idna").decode()
        request = encode_request(target, host, headers.items(), body, "POST" if body else "GET")
        exchange = cast(HttpExchange, await open_connection(server, _PATH, self._tls, create_connection=HttpExchange))
        try:
            exchange.transport.write(request)
            timeout = limits.ENROL_TIMEOUT + (limits.PROXY_TIMEOUT if uses_proxy(server) else 0)
            result = await asyncio.wait_for(exchange.result, timeout)
        finally:
            exchange.transport.abort()
        if isinstance(result, BadResponse):
            raise result
        return result


def _parse_object(body: bytes) -> dict[str, object]:
    """Returns an empty dictionary unless `body` is a JSON object."""
    try:
        fields = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}
