"""The blocking client."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import TypeVar

from ._awaitables import is_async
from ._caller import limits
from ._caller.attempts import DEADLINE, TOO_LATE, UNAUTHENTICATED, Broken, Exchange, Pause, Steps
from ._caller.broadcast import BroadcastResult
from ._caller.call import Answer, CallRequest, Invocation
from ._caller.caller import Caller, Node
from ._caller.commands import CancelledCommands, Command, CommandCounts, Commands, SentCommands
from ._caller.decompression import decompressed, is_compressed
from ._caller.devices import DeviceInfo
from ._caller.events import DeviceEvent
from ._caller.http1 import BadResponse, Response, ResponseReader
from ._caller.reply_reader import ReplyReader
from ._caller.request import Request
from ._caller.rollouts import ResumedRollout, Rollout, Rollouts, StartedRollout
from ._caller.streams import ItemSteps
from ._credentials import File, Tls, TokenSource
from ._exceptions import reason
from ._network import connect_blocking, is_silent
from .reply_stream import ReplyStream, close_streams
from .stream import Stream

T = TypeVar("T")


class Client(Caller[Answer, Stream[DeviceEvent], ReplyStream, Stream[BroadcastResult], Stream[DeviceInfo]]):
    """A blocking client that calls devices through one or more nodes.

    Threads may share a client: each call uses its own connection, which is then pooled for reuse.
    Use `with` or `close` to release the connections.

    Args:
        nodes: API addresses such as `https://HOST:PORT`, individually or in a list. Calls rotate over
            them and skip unreachable nodes.
        token: A bearer token, or a function that returns one for each request.
        token_file: A file that contains the token and is read for each request. Conflicts with `token`.
        ca: A PEM file with the CA of the nodes' certificates. Defaults to the system trust store.
        cert: A PEM file with a client certificate. Requires `key`.
        key: A PEM file with the private key of `cert`.
        compression: If True, devices may compress their replies, which the client decompresses.

    Raises:
        TypeError: An argument has the wrong type, or `token` is an async function.
        ValueError: An address is invalid, or the credential arguments are inconsistent.
    """

    def __init__(
        self,
        *nodes: str | Iterable[str],
        token: TokenSource | None = None,
        token_file: File | None = None,
        ca: File | None = None,
        cert: File | None = None,
        key: File | None = None,
        compression: bool = True,
    ) -> None:
        if callable(token):
            self._check_callback("token", token)
        super().__init__(*nodes, token=token, token_file=token_file, ca=ca, cert=cert, key=key, compression=compression)
        self._pool = _Pool()

    @property
    def commands(self) -> Commands[SentCommands, Command, Stream[Command], CommandCounts, CancelledCommands]:
        """The API for device commands, which the cluster stores until the device replies."""
        return Commands(self._attempts, self._send, self._stream, has_renewable_token=self._token.is_renewable)

    @property
    def rollouts(self) -> Rollouts[StartedRollout, Rollout, list[Rollout], Stream[Rollout], ResumedRollout]:
        """The API for rollouts, which deliver a device command to a group in waves."""
        return Rollouts(
            self._attempts, self._perform, self._stream, self._revision, has_renewable_token=self._token.is_renewable
        )

    def close(self) -> None:
        """Closes streamed replies and idle connections. Calls in progress and subscriptions are not affected."""
        close_streams(self)
        self._pool.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _check_callback(self, argument: str, function: Callable[..., object]) -> None:
        super()._check_callback(argument, function)
        if is_async(function):
            raise TypeError(f"{argument} is an async function, which needs an AsyncClient")

    def _call(self, call: Invocation) -> Answer:
        answer = self._send(CallRequest.of(call, accept_gzip=self._accepts_gzip))
        return decompressed(answer) if self._accepts_gzip and is_compressed(answer) else answer

    def _send(self, request: Request[T]) -> T:
        return self._perform(self._attempts.run(request))

    def _stream_reply(self, reader: ReplyReader) -> ReplyStream:
        return ReplyStream(reader, self._perform, self)

    def _perform(self, steps: Steps[T]) -> T:
        result: Response | Broken | None = None
        while True:
            try:
                step = steps.send(result)
            except StopIteration as done:
                answer: T = done.value
                return answer
            if isinstance(step, Pause):
                time.sleep(step.seconds)
                result = None
            else:
                result = self._exchange(step)

    def _stream(self, steps: ItemSteps[T]) -> Stream[T]:
        return Stream(steps, self._exchange, self._open)

    def _open(self, exchange: Exchange) -> tuple[socket.socket, bytes] | Broken:
        """Opens a dedicated connection for a stream, and returns it with the serialized request."""
        connected = self._connected(exchange, is_new=True)
        if isinstance(connected, Broken):
            return connected
        connection, token = connected
        return connection, self._encode(exchange.request, self._nodes[exchange.node], exchange.timeout, token)

    def _connected(self, exchange: Exchange, *, is_new: bool = False) -> tuple[socket.socket, str | None] | Broken:
        """Obtains the current token and a connection, which is taken from the pool unless `is_new`."""
        node = self._nodes[exchange.node]
        try:
            # Streams reconnect unattended, so a hung token function needs a timeout.
            is_stream = exchange.request.is_endless
            token = self._token.get_within(exchange.timeout * limits.TOKEN_SHARE) if is_stream else self._token.get()
        except Exception as error:  # noqa: BLE001 the program's function may fail in any way
            return Broken(f"failed to get a token: {reason(error)}", was_sent=False, reason=UNAUTHENTICATED)
        try:
            kept = None if is_new else self._pool.take(node)
            return kept or _connect(node, self._tls, exchange.connect_timeout), token
        except OSError as error:
            return Broken(f"failed to connect to {node.authority}: {error}", was_sent=False)

    def _exchange(self, exchange: Exchange) -> Response | Broken:
        deadline = time.monotonic() + exchange.timeout
        node = self._nodes[exchange.node]
        connected = self._connected(exchange)
        if isinstance(connected, Broken):
            return connected
        connection, token = connected
        was_sent = False
        reader = ResponseReader()
        response = None
        # Wait slightly past the deadline for the node's response, which reports the stage that
        # timed out.
        until = deadline + limits.ANSWER_TIMEOUT
        try:
            left = deadline - time.monotonic()
            if left <= 0:
                return TOO_LATE
            request = self._encode(exchange.request, node, left, token)
            try:
                connection.settimeout(max(until - time.monotonic(), 0.001))
                connection.sendall(request)
                was_sent = True
            except OSError:
                # A node that rejects a large request responds and stops reading, so the send fails
                # or times out. The response is read below.
                pass
            while response is None:
                connection.settimeout(max(until - time.monotonic(), 0.001))
                response = reader.feed(connection.recv(256 * 1024))
            return response
        except TimeoutError:
            # The host may be down, so close the other pooled connections to it too.
            self._pool.close(node)
            return Broken(f"timed out waiting for a response from {node.authority}", was_sent, DEADLINE)
        except (OSError, BadResponse) as error:
            return Broken(f"the connection to {node.authority} failed: {error}", was_sent or reader.has_begun)
        finally:
            if response and response.is_reusable and was_sent:
                self._pool.put(node, connection)
            else:
                connection.close()


def _connect(node: Node, tls: Tls, limit: float) -> socket.socket:
    context = tls.context() if node.is_secure else None
    return connect_blocking(node.host, node.port, context, limits.CONNECT_TIMEOUT, limit)


class _Pool:
    """A thread-safe pool of idle connections."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._idle: deque[tuple[float, Node, socket.socket]] = deque()
        self._process = os.getpid()

    def take(self, node: Node) -> socket.socket | None:
        """Takes the most recently used connection to `node` that is still usable."""
        self._reset_after_fork()
        now = time.time()
        while True:
            with self._lock:
                found = next((entry for entry in reversed(self._idle) if entry[1] == node), None)
                if found is None:
                    return None
                self._idle.remove(found)
            if abs(now - found[0]) < limits.IDLE_TIMEOUT and is_silent(found[2]):
                return found[2]
            found[2].close()

    def put(self, node: Node, connection: socket.socket) -> None:
        """Returns a connection to the pool, and closes expired and surplus connections."""
        now, surplus = time.time(), []
        with self._lock:
            self._idle.append((now, node, connection))
            while len(self._idle) > limits.IDLE_CONNECTIONS or self._idle[0][0] < now - limits.IDLE_TIMEOUT:
                surplus.append(self._idle.popleft())
        for _, _, old in surplus:
            old.close()

    def close(self, node: Node | None = None) -> None:
        """Closes the idle connections to `node`, or to all nodes."""
        self._reset_after_fork()
        with self._lock:
            idle = list(self._idle)
            self._idle = deque(entry for entry in idle if node not in (None, entry[1]))
        for _, to, connection in idle:
            if node in (None, to):
                connection.close()

    def _reset_after_fork(self) -> None:
        """Resets the pool after a fork: the connections belong to the parent, and the lock may be held."""
        if self._process != os.getpid():
            inherited = self._idle
            self._lock = threading.Lock()
            self._idle = deque()
            self._process = os.getpid()
            for _, _, connection in inherited:
                connection.close()
