"""The asyncio client."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import nullcontext
from functools import partial
from types import TracebackType
from typing import Any, TypeVar

from . import _arguments as arguments
from ._caller import limits
from ._caller.async_pool import Pool, Pools, Streams
from ._caller.attempts import DEADLINE, TOO_LATE, UNAUTHENTICATED, Broken, Exchange, Pause, Result, Steps
from ._caller.broadcast import BroadcastResult
from ._caller.call import Answer, CallRequest, Invocation
from ._caller.call_stream import CallStream
from ._caller.caller import Caller
from ._caller.commands import CancelledCommands, Command, CommandCounts, Commands, SentCommands
from ._caller.connect import connect_to
from ._caller.decompression import decompressed_async, is_compressed
from ._caller.devices import DeviceInfo
from ._caller.events import DeviceEvent
from ._caller.http1 import BadResponse, Response, ResponseReader
from ._caller.multiplexer import HandshakeDelay, Multiplexer
from ._caller.reply_reader import ReplyReader
from ._caller.request import Request
from ._caller.rollouts import ResumedRollout, Rollout, Rollouts, StartedRollout
from ._caller.streams import ItemSteps
from ._credentials import AsyncTokenSource, File
from ._exceptions import reason
from .async_reply_stream import AsyncReplyStream, Keeper, close_streams
from .async_stream import AsyncStream

T = TypeVar("T")


class AsyncClient(
    Caller[
        Coroutine[Any, Any, Answer],
        AsyncStream[DeviceEvent],
        AsyncReplyStream,
        AsyncStream[BroadcastResult],
        AsyncStream[DeviceInfo],
    ]
):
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
        multiplex: If True, calls share one WebSocket per node where the node supports it. If False,
            each call is an HTTP request.
        compression: If True, devices may compress their replies, which the client decompresses.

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
        multiplex: bool = True,
        compression: bool = True,
    ) -> None:
        super().__init__(*nodes, token=token, token_file=token_file, ca=ca, cert=cert, key=key, compression=compression)
        connections = arguments.integer("connections", connections, 1)
        multiplexed = (
            [(node, HandshakeDelay()) for node in self._nodes] if arguments.flag("multiplex", multiplex) else []
        )
        multiplexer = partial(Multiplexer, tls=self._tls, accept_gzip=self._accepts_gzip)
        self._pools = Pools(lambda: Pool(connections, [multiplexer(*each) for each in multiplexed]))
        self._keepers: set[Keeper] = set()

    @property
    def commands(
        self,
    ) -> Commands[
        Coroutine[Any, Any, SentCommands],
        Coroutine[Any, Any, Command],
        AsyncStream[Command],
        Coroutine[Any, Any, CommandCounts],
        Coroutine[Any, Any, CancelledCommands],
    ]:
        """The API for device commands, which the cluster stores until the device replies."""
        return Commands(self._attempts, self._send, self._stream, has_renewable_token=self._token.is_renewable)

    @property
    def rollouts(
        self,
    ) -> Rollouts[
        Coroutine[Any, Any, StartedRollout],
        Coroutine[Any, Any, Rollout],
        Coroutine[Any, Any, list[Rollout]],
        AsyncStream[Rollout],
        Coroutine[Any, Any, ResumedRollout],
    ]:
        """The API for rollouts, which deliver a device command to a group in waves."""
        perform = partial(self._perform, result=None)
        return Rollouts(
            self._attempts, perform, self._stream, self._revision, has_renewable_token=self._token.is_renewable
        )

    async def close(self) -> None:
        """Closes streamed replies, idle connections, and each WebSocket after its last call.

        Subscriptions are not affected.
        """
        try:
            await close_streams(self._keepers.copy())
        finally:
            self._pools.close()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def _call(self, call: Invocation) -> Answer:
        """Performs a call. The first attempt skips the retry machinery if a stream can take it immediately."""
        timeout = call.timeout
        deadline = time.monotonic() + timeout
        node = self._attempts.next()
        pool = self._pools.existing()
        result: Result | None = None
        if pool and (stream := self._open_stream(pool, node)) and (future := stream.start(call, timeout, deadline)):
            tag = stream.last_tag
            pool.permits.free -= 1
            try:
                result = await future
            except BaseException:
                stream.cancel(tag)
                raise
            finally:
                pool.permits.release()
        if type(result) is Answer:
            self._attempts.succeeded(node)
            answer = result
        else:
            steps = self._attempts.run(CallRequest.of(call, accept_gzip=self._accepts_gzip), (node, deadline))
            if result is not None:
                # Skip the first exchange, which has produced `result`.
                next(steps)
            answer = await self._perform(steps, result)
        if answer.metadata and self._accepts_gzip and is_compressed(answer):
            return await decompressed_async(answer)
        return answer

    def _open_stream(self, pool: Pool, node: int) -> CallStream | None:
        """Returns the stream to `node` if a call can use it without waiting for a permit or a token."""
        if not (pool.permits.free and pool.multiplexers) or self._token.is_function:
            return None
        stream = pool.multiplexers[node].stream
        try:
            return stream if stream and stream.is_open and stream.token == self._token.get() else None
        except (OSError, ValueError):
            # `_exchange` reads the token file again, and reports the error.
            return None

    async def _send(self, request: Request[T]) -> T:
        return await self._perform(self._attempts.run(request), None)

    async def _perform(self, steps: Steps[T], result: Result | None) -> T:
        while True:
            try:
                step = steps.send(result)
            except StopIteration as done:
                answer: T = done.value
                return answer
            if isinstance(step, Pause):
                await asyncio.sleep(step.seconds)
                result = None
            elif isinstance(step.request, CallRequest):
                result = await self._exchange_call(step, step.request.call)
            else:
                result = await self._exchange(step)

    def _stream_reply(self, reader: ReplyReader) -> AsyncReplyStream:
        return AsyncReplyStream(reader, self._perform_by_http, self._keepers)

    async def _perform_by_http(self, steps: Steps[T]) -> T:
        """Performs the requests of a streamed reply by HTTP and without permits, so that they never delay calls."""
        result: Result | None = None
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
                deadline = time.monotonic() + step.timeout
                pool = await self._pools.current()
                token = await self._get_token(step.timeout)
                result = token if isinstance(token, Broken) else await self._by_http(step, pool, token, deadline)

    def _stream(self, steps: ItemSteps[T]) -> AsyncStream[T]:
        return AsyncStream(steps, self._exchange, self._open)

    async def _open(self, exchange: Exchange) -> tuple[Streams, bytes] | Broken:
        """Opens a dedicated connection for a stream, and returns it with the serialized request."""
        token = await self._get_token(exchange.timeout)
        if isinstance(token, Broken):
            return token
        streams = await self._connect(exchange)
        if isinstance(streams, Broken):
            return streams
        return streams, self._encode(exchange.request, self._nodes[exchange.node], exchange.timeout, token)

    async def _get_token(self, left: float) -> str | Broken | None:
        try:
            return await self._token.get_async(max(left, 0.001) * limits.TOKEN_SHARE)
        except Exception as error:  # noqa: BLE001 the program's function may fail in any way
            return Broken(f"failed to get a token: {reason(error)}", was_sent=False, reason=UNAUTHENTICATED)

    async def _exchange(self, exchange: Exchange) -> Response | Broken:
        return await self._with_permit(exchange, partial(self._by_http, exchange))

    async def _exchange_call(self, exchange: Exchange, call: Invocation) -> Result:
        return await self._with_permit(exchange, partial(self._by_stream_or_http, exchange, call))

    async def _with_permit(
        self, exchange: Exchange, send: Callable[[Pool, str | None, float], Awaitable[T]]
    ) -> T | Broken:
        """Obtains a permit and the current token, and calls `send` with the pool, the token and the deadline."""
        deadline = time.monotonic() + exchange.timeout
        pool = await self._pools.current()
        if exchange.timeout <= 0 or not await pool.permits.acquire(exchange.timeout):
            return TOO_LATE
        try:
            token = await self._get_token(deadline - time.monotonic())
            return token if isinstance(token, Broken) else await send(pool, token, deadline)
        finally:
            pool.permits.release()

    async def _by_stream_or_http(
        self, exchange: Exchange, call: Invocation, pool: Pool, token: str | None, deadline: float
    ) -> Result:
        if pool.multiplexers and len(call.payload) < limits.STREAM_CALL_BYTES:
            stream = await pool.multiplexers[exchange.node].stream_for(token, exchange.connect_timeout, deadline)
            if isinstance(stream, Broken):
                return stream
            left = deadline - time.monotonic()
            if left <= 0:
                return TOO_LATE
            # Round the timeout to milliseconds, so that calls can reuse the cached encoding of
            # their common fields.
            if stream and (future := stream.start(call, round(left, 3), deadline)):
                tag = stream.last_tag
                try:
                    return await future
                except BaseException:
                    stream.cancel(tag)
                    raise
        return await self._by_http(exchange, pool, token, deadline)

    async def _by_http(self, exchange: Exchange, pool: Pool, token: str | None, deadline: float) -> Response | Broken:
        streams = pool.take(self._nodes[exchange.node]) or await self._connect(exchange)
        return streams if isinstance(streams, Broken) else await self._answer(exchange, streams, token, deadline)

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
            response = await asyncio.wait_for(_round_trip(streams, request), left + limits.ANSWER_TIMEOUT)
            return response
        except asyncio.TimeoutError:
            # The host may be down, so close the other pooled connections to it too.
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

    async def _connect(self, exchange: Exchange) -> Streams | Broken:
        node = self._nodes[exchange.node]
        try:
            connecting = connect_to(node, self._tls, asyncio.open_connection)
            return await asyncio.wait_for(connecting, exchange.connect_timeout)
        except (OSError, asyncio.TimeoutError) as error:
            return Broken(f"failed to connect to {node.authority}: {reason(error)}", was_sent=False)


async def _round_trip(streams: Streams, request: bytes) -> Response:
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
