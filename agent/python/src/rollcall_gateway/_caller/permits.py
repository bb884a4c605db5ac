"""Limits the concurrent requests of one event loop."""

from __future__ import annotations

import asyncio
from collections import OrderedDict


class Permits:
    """A fair semaphore that a caller can take without a coroutine: if `free` is positive, decrement it."""

    def __init__(self, count: int) -> None:
        #: Always 0 while requests are waiting.
        self.free = count
        self._waiting: OrderedDict[asyncio.Future[bool], None] = OrderedDict()

    async def acquire(self, timeout: float) -> bool:
        """Takes a permit. Returns False if none becomes free within `timeout` seconds."""
        if self.free:
            self.free -= 1
            return True
        loop = asyncio.get_running_loop()
        granted: asyncio.Future[bool] = loop.create_future()
        self._waiting[granted] = None
        timer = loop.call_later(timeout, _deny, granted)
        try:
            return await granted
        except asyncio.CancelledError:
            if granted.done() and not granted.cancelled() and granted.result():
                self.release()
            raise
        finally:
            timer.cancel()
            self._waiting.pop(granted, None)

    def release(self) -> None:
        """Passes a permit to the request that has waited longest, or frees it."""
        while self._waiting:
            granted, _ = self._waiting.popitem(last=False)
            if not granted.done():
                granted.set_result(True)
                return
        self.free += 1


def _deny(granted: asyncio.Future[bool]) -> None:
    if not granted.done():
        granted.set_result(False)
