"""Extends a handler's error boundary to the tasks that it creates, for example through `wait_for` or `gather`.

asyncio stops the whole event loop when `SystemExit` or `KeyboardInterrupt` leaves any task, and a library such as
argparse raises `SystemExit` for bad input. A task factory turns these into an ordinary exception for as long as the
handler that created the task runs. All other tasks are created as before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Protocol, TypeVar

from .._exceptions import describe, is_from_signal

T = TypeVar("T")


class Handler(Protocol):
    """A handler that may create tasks."""

    is_finished: bool


#: Set by a handler's task, to guard the tasks that it creates from then on, directly or indirectly.
HANDLER: ContextVar[Handler | None] = ContextVar("rollcall_handler", default=None)


def create_handler_task(loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Creates the task of a handler, and installs the task factory if it is missing."""
    factory: Callable[..., Any] | None = loop.get_task_factory()
    if not isinstance(factory, _Factory):
        factory = _Factory(factory)
        loop.set_task_factory(factory)
    if factory.previous is None:
        return asyncio.Task(coroutine, loop=loop)
    task: asyncio.Task[T] = factory.previous(loop, coroutine)
    return task


class _Factory:
    """A task factory that delegates to the program's own, if it has one."""

    def __init__(self, previous: Callable[..., Any] | None) -> None:
        self.previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any) -> asyncio.Task[Any]:
        handler = HANDLER.get()
        if handler is None or handler.is_finished or not asyncio.iscoroutine(coroutine):
            return self._create(loop, coroutine, options)
        task = self._create(loop, _guarded(coroutine, handler), options)
        # Close the inner coroutine, which is never awaited if the task is cancelled before it
        # starts.
        task.add_done_callback(lambda _: coroutine.close())
        return task

    def _create(self, loop: asyncio.AbstractEventLoop, coroutine: Any, options: dict[str, Any]) -> asyncio.Task[Any]:
        if self.previous is None:
            return asyncio.Task(coroutine, loop=loop, **options)
        task: asyncio.Task[Any] = self.previous(loop, coroutine, **options)
        return task


async def _guarded(coroutine: Coroutine[Any, Any, Any], handler: Handler) -> Any:
    try:
        return await coroutine
    except (SystemExit, KeyboardInterrupt) as error:
        # Let the exit propagate if a signal caused it or the handler has already returned. A
        # handler that restarts the program typically replies first, and then exits from a
        # background task.
        if handler.is_finished or is_from_signal(error):
            raise
        raise RuntimeError(f"a task of the handler raised {describe(error)}") from error
