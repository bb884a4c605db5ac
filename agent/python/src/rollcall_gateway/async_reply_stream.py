"""Asynchronous iteration over a streamed reply."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import suppress
from types import TracebackType
from typing import Any

from ._caller import limits
from ._caller.attempts import Steps
from ._caller.reply_reader import ReplyHead, ReplyReader
from ._values import JSON, decode_value

Perform = Callable[[Steps[Any]], Awaitable[Any]]


class AsyncReplyStream(ReplyHead, AsyncIterator[bytes]):
    """An asynchronous iterator over the bytes of a streamed reply, which `AsyncClient.stream_reply` returns.

    The call is made by `async with`, by `await`, or by the first read. Iteration ends normally only
    if the reply is complete, and raises `Executed` otherwise. The stream is closed at the end of the
    `async with` block, when a read is cancelled, and when it is garbage-collected.
    """

    def __init__(self, reader: ReplyReader, perform: Perform, keepers: set[Keeper]) -> None:
        self._reader = reader
        self._perform = perform
        self._keepers = keepers
        self._keeper: Keeper | None = None
        self._was_started = False

    async def __anext__(self) -> bytes:
        data = await self._read(self._reader.read())
        if data is None:
            raise StopAsyncIteration
        return data

    async def lines(self) -> AsyncIterator[str]:
        """Yields the lines of a UTF-8 reply without their line endings. Invalid bytes become U+FFFD."""
        while (line := await self._read(self._reader.read_line())) is not None:
            yield line.decode(errors="replace")

    async def json_lines(self) -> AsyncIterator[Any]:
        """Yields the JSON value of each line that is not blank.

        Raises:
            ValueError: A line is not valid JSON.
        """
        while (line := await self._read(self._reader.read_line())) is not None:
            if line.strip():
                yield decode_value(line, JSON)

    async def close(self) -> None:
        """Stops the handler, and waits up to two seconds for the device to confirm that."""
        self._reader.cancel()
        if self._keeper:
            await close_streams({self._keeper})

    def __await__(self) -> Generator[Any, None, AsyncReplyStream]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> AsyncReplyStream:
        if self._reader.head is None:
            if self._was_started:
                raise RuntimeError("the opening call has failed or is still in progress; it is not made twice")
            self._was_started = True
            await self._perform(self._reader.open())
            if self._reader.stream_id:
                self._keeper = Keeper(self._reader, self._perform, self._keepers)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def __del__(self) -> None:
        if self._keeper:
            self._keeper.stop()

    async def _read(self, steps: Steps[bytes | None]) -> bytes | None:
        await self.__aenter__()
        try:
            data: bytes | None = await self._perform(steps)
        except GeneratorExit:
            # The task is being destroyed, and cannot wait.
            raise
        except BaseException:
            await self.close()
            raise
        if data is None:
            await self.close()
        return data


class Keeper:
    """A task that sends `keep` while the program is not reading, and finally `close`.

    It has no reference to the `AsyncReplyStream`, so that an abandoned stream is garbage-collected.
    It is a member of `keepers` while it runs.
    """

    def __init__(self, reader: ReplyReader, perform: Perform, keepers: set[Keeper]) -> None:
        self._reader = reader
        self._perform = perform
        self._loop = asyncio.get_running_loop()
        self._stopped: asyncio.Future[None] = self._loop.create_future()
        #: When callers stop waiting for the task, once it was stopped.
        self._deadline: float | None = None
        self._task = self._loop.create_task(self._run())
        keepers.add(self)
        self._task.add_done_callback(lambda _: keepers.discard(self))

    def stop(self) -> None:
        """Makes the task close the stream. Thread-safe."""
        if self._deadline is None:
            self._deadline = time.monotonic() + limits.REPLY_CLOSE_TIMEOUT
            self._reader.cancel()
            # The loop may be closed already.
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._stopped.cancel)

    async def wait(self) -> None:
        """Waits briefly for the stopped task, unless it belongs to another event loop."""
        if self._loop is asyncio.get_running_loop():
            await asyncio.wait([self._task], timeout=max((self._deadline or 0) - time.monotonic(), 0))

    async def _run(self) -> None:
        try:
            while not self._reader.is_over:
                await asyncio.wait([self._stopped], timeout=self._reader.keep_delay())
                await self._perform(self._reader.keep())
            await self._perform(self._reader.close())
        except asyncio.CancelledError:
            # `asyncio.run` cancels all tasks when the program ends, and waits for them.
            self._reader.cancel()
            await self._perform(self._reader.close())
            raise


async def close_streams(keepers: set[Keeper]) -> None:
    """Closes streams concurrently."""
    for keeper in keepers:
        keeper.stop()
    for keeper in keepers:
        await keeper.wait()
