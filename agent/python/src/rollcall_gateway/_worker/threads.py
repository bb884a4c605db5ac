"""Threads for handlers that are plain functions."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, TypeVar

T = TypeVar("T")


class Threads:
    """A pool of daemon threads.

    `ThreadPoolExecutor` joins its threads at exit, so a hung handler would keep the process alive.
    """

    def __init__(self, max_threads: int) -> None:
        self._max_threads = max_threads
        self._count = 0
        self._idle = threading.Semaphore(0)
        self._work: SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = SimpleQueue()
        self._unfinished: set[Future[Any]] = set()

    @property
    def is_busy(self) -> bool:
        """True while any function is queued or running."""
        return bool(self._unfinished)

    def submit(self, function: Callable[[], T]) -> Future[T]:
        """Runs a function as soon as a thread is free."""
        future: Future[T] = Future()
        if not self._idle.acquire(blocking=False) and self._count < self._max_threads:
            threading.Thread(target=self._run, name="rollcall-handler", daemon=True).start()
            self._count += 1
        self._unfinished.add(future)
        self._work.put((future, function))
        return future

    def close(self) -> None:
        """Lets each thread exit after the work that was already submitted. Does not wait."""
        for _ in range(self._count):
            self._work.put(None)

    def _run(self) -> None:
        while work := self._work.get():
            future, function = work
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function())
                except BaseException as error:  # noqa: BLE001 the future propagates it
                    future.set_exception(error)
            self._unfinished.remove(future)
            self._idle.release()
