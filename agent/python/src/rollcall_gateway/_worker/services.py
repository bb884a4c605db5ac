"""The calls that a device makes. They are ordinary HTTP calls to the device port, which name the device's session."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import cast
from urllib.parse import quote

from .._caller import limits
from .._caller.async_pool import Pool
from .._caller.attempts import DEADLINE, TOO_LATE, Broken, Exchange, Nodes
from .._caller.http1 import BadResponse, Response
from .._core.connections import Session
from .._credentials import Tls, Token
from .._enrolment.enrol_route import HttpExchange
from ..async_client import AsyncClient
from ..errors import NotExecuted
from .connect import open_connection, redacted, uses_proxy


class _InOrder(Nodes):
    """Prefers the first node, and uses the others only for failover."""

    def next(self, previous: int = -1) -> int:
        self._turn = -1
        return super().next(previous)


class _CallExchange(HttpExchange):
    #: Nodes limit the size of replies.
    max_bytes = math.inf


class SessionClient(AsyncClient):
    """A client with a device's credentials and proxy settings. The first of `servers` holds the session."""

    def __init__(self, servers: list[str], session: Session, token: Token, tls: Tls) -> None:
        super().__init__(
            [server.replace("ws", "http", 1) if server[0] == "w" else server for server in servers], multiplex=False
        )
        self._attempts = _InOrder(len(servers))
        self._servers = servers
        self._session = session
        self._token = token
        self._tls = tls

    def close_idle(self) -> None:
        """Closes the pooled connections."""
        self._pools.close()

    def _credentials(self, token: str | None) -> list[tuple[str, str]]:
        session = self._session
        names = "/".join(quote(name, safe="") for name in (session.namespace, session.device_id))
        proof = f"{session.newest}/{session.resume_token.hex()}/{names}"
        return [*super()._credentials(token), ("rollcall-session", proof)]

    async def _by_http(self, exchange: Exchange, pool: Pool, token: str | None, deadline: float) -> Response | Broken:
        server = self._servers[exchange.node]
        if not uses_proxy(server):
            return await super()._by_http(exchange, pool, token, deadline)
        try:
            opening = open_connection(server, "/", self._tls, create_connection=_CallExchange)
            connection = cast(HttpExchange, await asyncio.wait_for(opening, exchange.connect_timeout))
        except Exception as error:  # noqa: BLE001 the request has not been sent, whatever the cause
            return Broken(f"failed to connect to {server}: {redacted(error)}", was_sent=False)
        try:
            left = deadline - time.monotonic()
            if left <= 0:
                return TOO_LATE
            connection.transport.write(self._encode(exchange.request, self._nodes[exchange.node], left, token))
            result = await asyncio.wait_for(connection.result, left + limits.ANSWER_TIMEOUT)
        except asyncio.TimeoutError:
            return Broken(f"timed out waiting for a response from {server}", was_sent=True, reason=DEADLINE)
        finally:
            connection.transport.abort()
        if isinstance(result, BadResponse):
            return Broken(f"the connection to {server} failed: {result}", was_sent=True)
        return result


class Services:
    """Holds the client of the current session. Each session gets a new one, so that lost connections are not reused."""

    def __init__(self) -> None:
        self._client: SessionClient | None = None
        self._waiters: set[Callable[[], object]] = set()

    def replace(self, client: SessionClient | None) -> None:
        """Sets the client, or None while the device is not attached."""
        previous, self._client = self._client, client
        if previous:
            previous.close_idle()
        for wake in self._waiters.copy():
            # The waiter's loop may be closed.
            with suppress(RuntimeError):
                wake()

    async def client(self, deadline: float) -> SessionClient:
        """Waits until the device is attached. Works in any event loop.

        Raises:
            NotExecuted: The deadline has passed.
        """
        changed = asyncio.Event()
        wake = partial(asyncio.get_running_loop().call_soon_threadsafe, changed.set)
        self._waiters.add(wake)
        try:
            while (client := self._client) is None:
                await asyncio.wait_for(changed.wait(), deadline - time.monotonic())
                changed.clear()
        except asyncio.TimeoutError:
            message = "the calling device is not attached"
            raise NotExecuted(message, reason="NOT_CONNECTED", code="unavailable") from None
        finally:
            self._waiters.discard(wake)
        return client
