"""The asyncio client."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine, Iterable
from contextlib import nullcontext
from types import TracebackType
from typing import Any, TypeVar

from . import _arguments as arguments
from ._caller import limits
from ._caller.async_pool import Pools, Streams
from ._caller.attempts import DEADLINE, TOO_LATE, UNAUTHENTICATED, Broken, Exchange, Pause
from ._caller.call import Answer
from ._caller.caller import Caller, Node
from ._caller.commands import Command, Commands, SentCommands
from ._caller.events import DeviceEvent
from ._caller.http1 import BadResponse, Response, ResponseReader
from ._caller.request import Request
from ._caller.streams import ItemSteps
from ._credentials import AsyncTokenSource, File
from ._exceptions import reason
from .async_stream import AsyncStream

T = TypeVar("T")


class AsyncClient(Caller[Coroutine[Any, Any, Answer], AsyncStream[DeviceEvent]]):
    """An asyncio client that calls devices through one or more nodes.

    Cancelling a task that awaits `call` also cancels the call on the device. A client may be used
    from several event loops. Use `async with` or `close` to release its connections.

    Args:
        nodes: API addresses such as `https://HOST:PORT`, individually or in a list. Calls rotate over
            them and skip unreachable nodes.
        token: A bearer token, or a plain or async function that returns one for each request.
        token_file: A file that contains the token and is read for each request. Conflicts with `token`.
        ca: A PEM file with the CA of the nodes' certificates. Defaults to the system trust store.
        cert: A PEM file with a client certificate. Requires `key`.
        key: A PEM file with the private key of `cert`.
        connections: Maximum concurrent calls per event loop. Defaults to 100. Further calls wait,
            which counts against their timeout.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An address is invalid, or the credential arguments are inconsistent.
    """

    def __init__(
        self,
        *nodes: str | Iterable[str],
        token: AsyncTokenSource | None = None,
        token_file: File | None = None,
        ca: File | None = None,
        cert: File | None = None,
        key: File | None = None,
        connections: int = limits.CONNECTIONS,
    ) -> None:
        super().__init__(*nodes, token=token, token_file=token_file, ca=ca, cert=cert, key=key)
        self._pools = Pools(arguments.integer("connections", connections, 1))

    @property
    def commands(
        self,
    ) -> Commands[Coroutine[Any, Any, SentCommands], Coroutine[Any, Any, Command], AsyncStream[Command]]:
        """The API for device commands, which the cluster stores until the device replies."""
        return Commands(self._attempts, self._send, self._stream, has_renewable_token=self._token.is_renewable)

    async def close(self) -> None:
        """Closes the idle pooled connections. Calls in progress and streams are not affected."""
        self._pools.close()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def _send(self, request: Request[T]) -> T:
        steps = self._attempts.run(request)
        result: Response | Broken | None = None
        while True:
            try:
                step = steps.send(result)
            except StopIteration as done:
                answer: T = done.value
                return answer
            if isinstance(step, Pause):
                await asyncio.sleep(step.seconds)
                result = None
            else:
                result = await self._exchange(step)

    def _events(self, steps: ItemSteps[DeviceEvent]) -> AsyncStream[DeviceEvent]:
        return self._stream(steps)

    def _stream(self, steps: ItemSteps[T]) -> AsyncStream[T]:
        return AsyncStream(steps, self._exchange, self._open)

    async def _open(self, exchange: Exchange) -> tuple[Streams, bytes] | Broken:
        """Opens a dedicated connection for a stream, and returns it with the serialized request."""
        connected = await self._connected(exchange, is_new=True)
        if isinstance(connected, Broken):
            return connected
        streams, token = connected
        return streams, self._encode(exchange.request, self._nodes[exchange.node], exchange.timeout, token)

    async def _connected(self, exchange: Exchange, *, is_new: bool = False) -> tuple[Streams, str | None] | Broken:
        """Obtains the current token and a connection, which is taken from the pool unless `is_new`."""
        node = self._nodes[exchange.node]
        try:
            token = await self._token.get_async(exchange.timeout * limits.TOKEN_SHARE)
        except Exception as error:  # noqa: BLE001 the program's function may fail in any way
            return Broken(f"failed to get a token: {reason(error)}", was_sent=False, reason=UNAUTHENTICATED)
        try:
            kept = None if is_new else (await self._pools.current()).take(node)
            return kept or await self._connect(node, exchange.connect_timeout), token
        except (OSError, asyncio.TimeoutError) as error:
            return Broken(f"failed to connect to {node.authority}: {reason(error)}", was_sent=False)

    async def _exchange(self, exchange: Exchange) -> Response | Broken:
        deadline = time.monotonic() + exchange.timeout
        pool = await self._pools.current()
        try:
            await asyncio.wait_for(pool.permits.acquire(), exchange.timeout)
        except asyncio.TimeoutError:
            return TOO_LATE
        try:
            left = max(deadline - time.monotonic(), 0.001)
            connected = await self._connected(exchange._replace(timeout=left))
            if isinstance(connected, Broken):
                return connected
            return await self._answer(exchange, *connected, deadline)
        finally:
            pool.permits.release()

    async def _answer(
        self, exchange: Exchange, streams: Streams, token: str | None, deadline: float
    ) -> Response | Broken:
        node = self._nodes[exchange.node]
        pool = await self._pools.current()
        response = None
        try:
            left = deadline - time.monotonic()
            if left <= 0:
                return TOO_LATE
            request = self._encode(exchange.request, node, left, token)
            response = await asyncio.wait_for(_converse(streams, request), left + limits.ANSWER_TIMEOUT)
            return response
        except asyncio.TimeoutError:
            # The host may be down, so its other pooled connections are suspect too.
            pool.close(node)
            return Broken(f"timed out waiting for a response from {node.authority}", was_sent=True, reason=DEADLINE)
        except (OSError, BadResponse) as error:
            return Broken(f"the connection to {node.authority} failed: {error}", was_sent=True)
        finally:
            transport = streams[1].transport
            # Do not reuse a connection with unsent data. A node that rejects a large request
            # responds before it has received all of it.
            is_reusable = response and response.is_reusable and not transport.get_write_buffer_size()
            if is_reusable:
                pool.put(node, streams)
            else:
                transport.abort()

    async def _connect(self, node: Node, timeout: float) -> Streams:
        context = self._tls.context() if node.is_secure else None
        return await asyncio.wait_for(asyncio.open_connection(node.host, node.port, ssl=context), timeout)


async def _converse(streams: Streams, request: bytes) -> Response:
    reader, writer = streams
    writer.write(request)
    # Read the response while a large request is still being written, because a node that rejects it
    # stops reading. If the write then fails, asyncio closes the socket with the response unread, so
    # keep a duplicate of the socket to read it from.
    is_unsent = writer.transport.get_write_buffer_size() and not writer.get_extra_info("sslcontext")
    with writer.get_extra_info("socket").dup() if is_unsent else nullcontext() as duplicate:
        response, answer = None, ResponseReader()
        while response is None:
            try:
                data = await reader.read(256 * 1024)
            except ConnectionError:
                if duplicate is None:
                    raise
                data = duplicate.recv(256 * 1024)
            response = answer.feed(data)
        return response
