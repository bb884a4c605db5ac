"""Blocking iteration over subscriptions, lists and broadcasts."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import TracebackType
from typing import TypeVar

from ._caller.attempts import DEADLINE, INTERRUPTED, Broken, Exchange, Pause
from ._caller.http1 import BadResponse, Response, ResponseReader
from ._caller.keepalive import keep_alive
from ._caller.streams import Begun, Item, ItemSteps, Notify, Read, Swap

T = TypeVar("T")


class Stream(Iterator[T]):
    """A blocking iterator over a subscription, a list or a broadcast.

    The stream ends when it is closed or garbage-collected, for example after leaving
    `for event in client.events():`.
    """

    def __init__(
        self,
        steps: ItemSteps[T],
        exchange: Callable[[Exchange], Response | Broken],
        connect: Callable[[Exchange], tuple[socket.socket, bytes] | Broken],
    ) -> None:
        self._steps, self._exchange, self._connect = steps, exchange, connect
        #: The result of the previous step.
        self._result: Response | Broken | None = None
        self._connection: socket.socket | None = None
        #: The process that opened the connection.
        self._process = os.getpid()
        self._reader = ResponseReader()
        #: The connection that `Swap` has set aside, with its reader and process.
        self._spare: tuple[socket.socket | None, ResponseReader, int] = (None, ResponseReader(), self._process)
        self._has_begun = self._is_closed = False

    def ready(self) -> None:
        """Opens the stream and waits until a node has accepted it, so that later events are not missed.

        Raises:
            CallError: The request was rejected, or no node responded within the timeout.
        """
        with suppress(StopIteration):
            while not self._has_begun:
                self._step()

    def __next__(self) -> T:
        """Waits for the next item.

        Raises:
            CallError: The stream failed and cannot be reopened.
        """
        while True:
            item = self._step()
            if item:
                return item.value

    def close(self) -> None:
        """Closes the stream, and ends any loop that is waiting for an item. Thread-safe."""
        self._is_closed = True
        self._disconnect()
        _close(self._spare[0], self._spare[2])

    def __enter__(self) -> Stream[T]:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    def _step(self) -> Item[T] | None:
        """Executes one step, and returns it if it is an `Item`."""
        if self._is_closed:
            # `close` may have been called while connecting.
            self.close()
            raise StopIteration
        step = self._steps.send(self._result)
        self._result = None
        if isinstance(step, Item):
            return step
        if isinstance(step, Begun):
            self._has_begun = True
        elif isinstance(step, Pause):
            time.sleep(step.seconds)
        elif isinstance(step, Read):
            self._result = self._read() if step.timeout is None else self._read_within(step.timeout)
        elif isinstance(step, Notify):
            step.callback()
        elif isinstance(step, Swap):
            if step.closes:
                self._disconnect()
            current = (self._connection, self._reader, self._process)
            self._connection, self._reader, self._process = self._spare
            self._spare = current
        elif step.request.is_endless:
            # This result remains if `KeyboardInterrupt` is raised, and the program then continues.
            self._result = INTERRUPTED
            self._result = self._begin(step)
        else:
            self._result = self._exchange(step)
        return None

    def _begin(self, exchange: Exchange) -> Response | Broken:
        """Sends the request, and waits for the first part of the response."""
        self._disconnect()
        deadline = time.monotonic() + exchange.timeout
        connected = self._connect(exchange)
        if isinstance(connected, Broken):
            return connected
        connection, request = connected
        self._connection, self._reader = connection, ResponseReader()
        self._process = os.getpid()
        try:
            keep_alive(connection)
            connection.settimeout(max(deadline - time.monotonic(), 0.001))
            connection.sendall(request)
        except OSError as error:
            return Broken(f"the stream's connection failed: {error}", was_sent=True)
        response = self._read()
        self._set_timeout(None)
        return response

    def _read_within(self, timeout: float) -> Response | Broken | None:
        """Like `_read`, but returns None after `timeout` seconds of silence."""
        self._set_timeout(timeout)
        response = self._read()
        self._set_timeout(None)
        return None if isinstance(response, Broken) and response.reason == DEADLINE else response

    def _set_timeout(self, timeout: float | None) -> None:
        if connection := self._connection:
            # Another thread may have closed the connection.
            with suppress(OSError):
                connection.settimeout(timeout)

    def _read(self) -> Response | Broken:
        """Waits for the next part of the response."""
        connection = self._connection
        if connection is None or self._process != os.getpid():
            return Broken("the stream's connection is closed", was_sent=True)
        try:
            while (part := self._reader.part()) is None:
                response = self._reader.feed(connection.recv(64 * 1024))
                if response:
                    self._disconnect()
                    return response
            return part
        except (OSError, BadResponse) as error:
            # A `TimeoutError` with an errno comes from TCP keepalive, not from the socket timeout.
            if isinstance(error, TimeoutError) and error.errno is None:
                return Broken("timed out waiting for the node to start the stream", was_sent=True, reason=DEADLINE)
            return Broken(f"the stream's connection failed: {error}", was_sent=True)

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        _close(connection, self._process)


def _close(connection: socket.socket | None, process: int) -> None:
    """Closes a connection that `process` has opened."""
    if connection:
        # `shutdown` wakes a thread that is blocked in `recv`. In a forked child, it would also
        # end the parent's stream.
        if process == os.getpid():
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        connection.close()
