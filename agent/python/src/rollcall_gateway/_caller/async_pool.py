"""Connection pools for `AsyncClient`, one per event loop, because an asyncio connection is bound to its loop."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress

from .._network import is_silent
from . import limits
from .caller import Node
from .multiplexer import Multiplexer
from .permits import Permits

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Pool:
    """The connection pool of one event loop."""

    def __init__(self, connections: int, multiplexers: list[Multiplexer]) -> None:
        #: One permit for each call in flight.
        self.permits = Permits(connections)
        #: One multiplexer for each node. Empty if multiplexing is off.
        self.multiplexers = multiplexers
        #: Idle connections, with the most recently used last.
        self._idle: list[tuple[float, Node, Streams]] = []

    def take(self, node: Node) -> Streams | None:
        """Takes the most recently used connection to `node`, if it is still usable."""
        now = time.time()
        for entry in reversed(self._idle):
            used_at, to, (reader, writer) = entry
            if to == node:
                self._idle.remove(entry)
                is_open = not reader.at_eof() and not writer.is_closing()
                if abs(now - used_at) < limits.IDLE_TIMEOUT and is_open and is_silent(writer.get_extra_info("socket")):
                    return reader, writer
                writer.close()
        return None

    def put(self, node: Node, streams: Streams) -> None:
        """Returns a connection to the pool, and closes expired and surplus connections."""
        now = time.time()
        self._idle.append((now, node, streams))
        while len(self._idle) > limits.IDLE_CONNECTIONS or self._idle[0][0] < now - limits.IDLE_TIMEOUT:
            self._idle.pop(0)[2][1].close()

    def close(self, node: Node | None = None) -> None:
        """Closes the idle connections to `node`, or to all nodes. In the latter case, also retires the streams."""
        if node is None:
            for multiplexer in self.multiplexers:
                multiplexer.retire()
        idle = self._idle
        self._idle = [entry for entry in idle if node not in (None, entry[1])]
        for _, to, (_, writer) in idle:
            if node in (None, to):
                # Abort, because the event loop may end before a graceful TLS shutdown completes.
                writer.transport.abort()


class Pools:
    """The pools of all event loops that use a client. The loops may run in different threads."""

    def __init__(self, create: Callable[[], Pool]) -> None:
        self._create = create
        #: Keyed by process id and loop. A forked child must not touch inherited pools, because it
        #: shares their selectors with the parent.
        self._pools: dict[tuple[int, asyncio.AbstractEventLoop], tuple[Pool, AsyncGenerator[None, None]]] = {}

    def existing(self) -> Pool | None:
        """Returns the pool of the running loop, if it has one."""
        entry = self._pools.get((os.getpid(), asyncio.get_running_loop()))
        return entry[0] if entry else None

    async def current(self) -> Pool:
        """Returns the pool of the running loop, creating it if necessary."""
        key = (os.getpid(), asyncio.get_running_loop())
        if key not in self._pools:
            for other in self._pools.copy():
                if other[1].is_closed():
                    self._pools.pop(other, None)
            pool = self._create()
            closer = _close_with_loop(pool, os.getpid())
            self._pools[key] = (pool, closer)
            await anext(closer)
        return self._pools[key][0]

    def close(self) -> None:
        """Closes the idle connections of all loops."""
        for (process, loop), (pool, _) in self._pools.copy().items():
            if loop is asyncio.get_running_loop():
                pool.close()
            elif process == os.getpid():
                # The loop may be closed already.
                with suppress(RuntimeError):
                    loop.call_soon_threadsafe(pool.close)


async def _close_with_loop(pool: Pool, process: int) -> AsyncGenerator[None, None]:
    """Closes `pool` when its loop ends. Finalising async generators is the only shutdown hook of `asyncio.run`."""
    try:
        yield
    finally:
        if process == os.getpid():
            pool.close()
            for multiplexer in pool.multiplexers:
                multiplexer.close()
