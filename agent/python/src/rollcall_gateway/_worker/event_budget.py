"""Bounds the memory of queued events."""

from __future__ import annotations

import threading

from .._core import limits
from .._session.messages import Event


class EventBudget:
    """The byte budget for the events that are queued on one connection. Thread-safe."""

    def __init__(self) -> None:
        # Reentrant, because a signal handler may emit an event while its thread holds the lock.
        self._lock = threading.RLock()
        self._free = limits.EVENTS_WAITING_BYTES

    def take(self, event: Event) -> bool:
        """Reserves capacity for `event`. Returns False if there is not enough."""
        with self._lock:
            has_capacity = _size(event) <= self._free
            self._free -= _size(event) if has_capacity else 0
            return has_capacity

    def release(self, event: Event) -> None:
        """Releases the reservation of an event that was handed to the transport."""
        with self._lock:
            self._free += _size(event)


def _size(event: Event) -> int:
    """Returns the charge for `event`, including a fixed overhead so that small events are bounded too."""
    return 1_024 + len(event.payload)
