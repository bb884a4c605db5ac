"""SIGTERM handling that is shared by all devices in a process.

This uses `signal.signal` rather than `loop.add_signal_handler`. The latter reports signals through
a pipe that forked children share, so terminating a child would stop the parent's devices.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any


class _Sigterm:
    """The process's handler of SIGTERM, installed while there are callbacks."""

    def __init__(self) -> None:
        self._callbacks: list[Callable[[], None]] = []
        self._previous: Any = None
        #: `mask` is the signal mask of a thread that is forking.
        self._forking = threading.local()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._reset_child)

    def add(self, callback: Callable[[], None]) -> None:
        self._callbacks.append(callback)
        previous = signal.signal(signal.SIGTERM, self._handle)
        if previous != self._handle:
            self._previous = previous

    def remove(self, callback: Callable[[], None]) -> None:
        # A forked child has no callbacks.
        if callback in self._callbacks:
            self._callbacks.remove(callback)
        if not self._callbacks:
            self._restore()

    def _handle(self, *_: object) -> None:
        for callback in list(self._callbacks):
            callback()

    def _restore(self) -> None:
        """Restores the previous handler, unless the program has installed a different one in the meantime."""
        if signal.getsignal(signal.SIGTERM) == self._handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL if self._previous is None else self._previous)

    def _block(self) -> None:
        """Blocks SIGTERM during a fork, because Python discards signals that reach a child before it is initialised."""
        self._forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]) if self._callbacks else None

    def _unblock(self) -> None:
        mask = getattr(self._forking, "mask", None)
        if mask is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _reset_child(self) -> None:
        self._callbacks.clear()
        self._restore()
        self._unblock()


_SIGTERM = _Sigterm()


@contextmanager
def on_sigterm(callback: Callable[[], None]) -> Iterator[None]:
    """Calls `callback` from a signal handler when the process receives SIGTERM."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError("stop_on_sigterm works only in the main thread; call stop() from your own signal handler")
    _SIGTERM.add(callback)
    try:
        yield
    finally:
        _SIGTERM.remove(callback)
