"""Asynchronous iteration over subscriptions, lists and broadcasts."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from types import TracebackType
from typing import NamedTuple, TypeVar

from ._awaitables import resolve
from ._caller.async_pool import Streams
from ._caller.attempts import DEADLINE, INTERRUPTED, Broken, Exchange, Pause
from ._caller.http1 import BadResponse, Response, ResponseReader
from ._caller.keepalive import keep_alive
from ._caller.streams import Begun, Item, ItemSteps, Notify, Read, Step, Swap

T = TypeVar("T")


class _Connection(NamedTuple):
    """A stream's connection, with the process and event loop that opened it. Only they can use it."""

    streams: Streams
    reader: ResponseReader
    process: int
    loop: asyncio.AbstractEventLoop

    def close(self) -> None:
        # Leave the connection alone in a forked child. The child shares its parent's selector,
        # so closing would unregister the parent's connection.
        if self.process == os.getpid():
            # The loop may be closed already.
            with suppress(RuntimeError):
                self.loop.call_soon_threadsafe(self.streams[1].transport.abort)


class AsyncStream(AsyncIterator[T]):
    """An asynchronous iterator over a subscription, a list or a broadcast.

    Waiting for an item is cancellation-safe: the next wait continues where the cancelled one
    stopped, except that a broadcast fails if no node had accepted it yet. The stream ends when it is
    closed or garbage-collected, for example after leaving
    `async for event in client.events():`.
    """

    def __init__(
        self,
        steps: ItemSteps[T],
        exchange: Callable[[Exchange], Awaitable[Response | Broken]],
        connect: Callable[[Exchange], Awaitable[tuple[Streams, bytes] | Broken]],
    ) -> None:
        self._steps, self._exchange, self._connect = steps, exchange, connect
        #: The step in progress. `_result` is the result of the previous step.
        self._step: Step[T] | None = None
        self._result: Response | Broken | None = None
        self._connection: _Connection | None = None
        #: The connection that `Swap` has set aside.
        self._spare: _Connection | None = None
        self._has_begun = self._is_closed = False

    async def ready(self) -> None:
        """Opens the stream and waits until a node has accepted it, so that later events are not missed.

        Raises:
            CallError: The request was rejected, or no node responded within the timeout.
        """
        with suppress(StopAsyncIteration):
            while not self._has_begun:
                await self._advance()

    async def __anext__(self) -> T:
        """Waits for the next item.

        Raises:
            CallError: The stream failed and cannot be reopened.
        """
        while True:
            item = await self._advance()
            if item:
                return item.value

    def close(self) -> None:
        """Closes the stream, and ends any loop that is waiting for an item. Thread-safe."""
        self._is_closed = True
        self._disconnect()
        if spare := self._spare:
            spare.close()

    async def __aenter__(self) -> AsyncStream[T]:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    async def _advance(self) -> Item[T] | None:
        """Executes one step, and returns it if it is an `Item`."""
        if self._is_closed:
            # `close` may have been called while connecting.
            self.close()
            raise StopAsyncIteration
        if self._step is None:
            try:
                self._step = self._steps.send(self._result)
            except StopIteration:
                raise StopAsyncIteration from None
        # If this is cancelled, `_step` stays set and the step is repeated.
        self._result = await self._do(self._step)
        step, self._step = self._step, None
        return step if isinstance(step, Item) else None

    async def _do(self, step: Step[T]) -> Response | Broken | None:
        if isinstance(step, Begun):
            self._has_begun = True
        elif isinstance(step, Pause):
            await asyncio.sleep(step.seconds)
        elif isinstance(step, Read):
            with suppress(asyncio.TimeoutError):
                return await (self._read() if step.timeout is None else asyncio.wait_for(self._read(), step.timeout))
        elif isinstance(step, Notify):
            await resolve(step.callback())
        elif isinstance(step, Swap):
            if step.closes:
                self._disconnect()
            self._connection, self._spare = self._spare, self._connection
        elif isinstance(step, Exchange):
            return await (self._begin(step) if step.request.is_endless else self._exchange(step))
        return None

    async def _begin(self, exchange: Exchange) -> Response | Broken:
        """Sends the request, and waits for the first part of the response."""
        self._disconnect()
        try:
            return await asyncio.wait_for(self._ask(exchange), exchange.timeout)
        except asyncio.TimeoutError:
            return Broken("timed out waiting for the node to start the stream", was_sent=True, reason=DEADLINE)
        except asyncio.CancelledError:
            if not exchange.request.is_idempotent:
                # Repeating this step could run a broadcast twice.
                self._disconnect()
                self._step, self._result = None, INTERRUPTED
            raise

    async def _ask(self, exchange: Exchange) -> Response | Broken:
        connected = await self._connect(exchange)
        if isinstance(connected, Broken):
            return connected
        (reader, writer), request = connected
        self._connection = _Connection((reader, writer), ResponseReader(), os.getpid(), asyncio.get_running_loop())
        keep_alive(writer.get_extra_info("socket"))
        writer.write(request)
        return await self._read()

    async def _read(self) -> Response | Broken:
        """Waits for the next part of the response."""
        connection = self._connection
        if connection is None or connection.loop is not asyncio.get_running_loop():
            return Broken("the stream's connection is closed", was_sent=True)
        reader, _ = connection.streams
        try:
            while (part := connection.reader.part()) is None:
                response = connection.reader.feed(await reader.read(64 * 1024))
                if response:
                    self._disconnect()
                    return response
            return part
        except (OSError, BadResponse) as error:
            return Broken(f"the stream's connection failed: {error}", was_sent=True)

    def _disconnect(self) -> None:
        connection = self._connection
        # A forked child keeps the object, whose finalizer would close the connection.
        if connection and connection.process == os.getpid():
            self._connection = None
            connection.close()
