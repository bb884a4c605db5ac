"""Support for user functions that may or may not be asynchronous."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any

#: Maximum nesting of awaitables in a result, so that an awaitable that returns itself cannot block
#: the event loop.
NESTING = 32
#: Common types of results that are never awaitable.
PLAIN_TYPES = frozenset((bytes, str, dict, list, int, float, bool, type(None)))


def implementation(function: Callable[..., Any]) -> Callable[..., Any]:
    """Returns the underlying function of a `functools.partial` or a callable object."""
    while isinstance(function, partial):
        function = function.func
    return function if inspect.isroutine(function) else type(function).__call__


def is_async(function: Callable[..., Any]) -> bool:
    """True if calling `function` only creates a coroutine. Other functions may still return an awaitable."""
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(implementation(function))


def is_pending(value: object) -> bool:
    """True if `resolve` would wait for `value`."""
    return type(value) not in PLAIN_TYPES and (inspect.isawaitable(value) or isinstance(value, Future))


async def resolve(value: Any) -> Any:
    """Awaits `value` until the result is neither an awaitable nor a `concurrent.futures.Future`."""
    for _ in range(NESTING):
        if not is_pending(value):
            return value
        value = await (asyncio.wrap_future(value) if isinstance(value, Future) else value)
    discard(value)
    raise TypeError(f"the result is still an awaitable after awaiting it {NESTING} times")


def discard(value: object) -> None:
    """Closes a coroutine that will not be awaited, which avoids a `RuntimeWarning`."""
    if inspect.iscoroutine(value):
        value.close()
