"""Blocking iteration over a streamed reply."""

from __future__ import annotations

import atexit
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from queue import Empty, SimpleQueue
from types import TracebackType
from typing import Any

from ._caller import limits
from ._caller.attempts import Steps
from ._caller.reply_reader import ReplyHead, ReplyReader
from ._values import JSON, decode_value

Perform = Callable[[Steps[Any]], Any]


class ReplyStream(ReplyHead, Iterator[bytes]):
    """An iterator over the bytes of a streamed reply, which `Client.stream_reply` returns.

    Iteration ends normally only if the reply is complete, and raises `Executed` otherwise. Use
    `with` or `close` to stop the handler early. The stream is also closed when it is
    garbage-collected, and when a read is interrupted, as by `KeyboardInterrupt`.
    """

    _keeper: _Keeper | None = None

    def __init__(self, reader: ReplyReader, perform: Perform, client: object) -> None:
        self._reader = reader
        self._perform = perform
        perform(reader.open())
        if reader.stream_id:
            self._keeper = _Keeper(reader, perform, client)

    def __next__(self) -> bytes:
        data = self._read(self._reader.read())
        if data is None:
            raise StopIteration
        return data

    def lines(self) -> Iterator[str]:
        """Yields the lines of a UTF-8 reply without their line endings. Invalid bytes become U+FFFD."""
        while (line := self._read(self._reader.read_line())) is not None:
            yield line.decode(errors="replace")

    def json_lines(self) -> Iterator[Any]:
        """Yields the JSON value of each line that is not blank.

        Raises:
            ValueError: A line is not valid JSON.
        """
        while (line := self._read(self._reader.read_line())) is not None:
            if line.strip():
                yield decode_value(line, JSON)

    def close(self) -> None:
        """Stops the handler, and waits up to two seconds for the device to confirm that. Thread-safe."""
        if self._keeper:
            _close([self._keeper])

    def __enter__(self) -> ReplyStream:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __del__(self) -> None:
        if self._keeper:
            self._keeper.stop()

    def _read(self, steps: Steps[bytes | None]) -> bytes | None:
        data: bytes | None = None
        try:
            data = self._perform(steps)
        finally:
            if data is None:
                self.close()
        return data


class _Keeper(threading.Thread):
    """A daemon thread that sends `keep` while the program is not reading, and finally `close`.

    It has no reference to the `ReplyStream`, so that an abandoned stream is garbage-collected.
    """

    def __init__(self, reader: ReplyReader, perform: Perform, client: object) -> None:
        super().__init__(name="rollcall-stream", daemon=True)
        self.client = client
        self._reader = reader
        self._perform = perform
        #: Unlike an `Event`, a `SimpleQueue` is safe to use in `__del__`.
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        #: When callers stop waiting for the thread, once it was stopped.
        self._deadline: float | None = None
        self.start()

    def stop(self) -> None:
        if self._deadline is None:
            self._deadline = time.monotonic() + limits.REPLY_CLOSE_TIMEOUT
            self._reader.cancel()
            self._wakeups.put(None)

    def wait(self) -> None:
        self.join(max((self._deadline or 0) - time.monotonic(), 0))

    def run(self) -> None:
        while not self._reader.is_over:
            with suppress(Empty):
                self._wakeups.get(timeout=self._reader.keep_delay())
            self._perform(self._reader.keep())
        self._perform(self._reader.close())


def _close(keepers: list[_Keeper]) -> None:
    for keeper in keepers:
        keeper.stop()
    for keeper in keepers:
        keeper.wait()


@atexit.register
def close_streams(client: object = None) -> None:
    """Closes the open streams of `client`, or those of all clients."""
    _close([each for each in threading.enumerate() if isinstance(each, _Keeper) and client in (None, each.client)])
