"""Keeps each accepted event until a node has acknowledged it.

If a connection is lost, its unacknowledged events are in doubt. A node that resumes the session names the first one
that is missing, and the rest are sent again. In any other case, sending them could duplicate them, so they are replaced
by a gap notice. The notice is kept like an event.
"""

from __future__ import annotations

import threading
from collections import defaultdict, deque
from dataclasses import dataclass, field

from .._core import limits
from .._session.messages import Event


@dataclass
class _Sent:
    """The events of one connection, oldest first."""

    #: Those that precede the pending `AckRequest`.
    requested: list[Event] = field(default_factory=list)
    unrequested: list[Event] = field(default_factory=list)
    unrequested_bytes: int = 0


class KeptEvents:
    """The unacknowledged events of a device. Only `accept` is thread-safe."""

    def __init__(self) -> None:
        # Reentrant, because a signal handler may emit an event while its thread holds the lock.
        self._lock = threading.RLock()
        self._free = limits.KEPT_EVENT_BYTES
        self._last_number = 0
        self._unsent: deque[Event] = deque()
        self._sent: defaultdict[int, _Sent] = defaultdict(_Sent)
        self._in_doubt: list[Event] = []
        #: The connection of the newest session, which is the only one that can be resumed.
        self._connection = 0

    def accept(self, event: Event) -> bool:
        """Queues `event`. Returns False if there is not enough capacity."""
        with self._lock:
            if _size(event) > self._free:
                return False
            self._free -= _size(event)
        self._unsent.append(event)
        return True

    def send_next(self, connection: int) -> Event | None:
        """Returns the next event to send on `connection`, if there is one."""
        if not self._unsent:
            return None
        event = self._unsent.popleft()
        event.number = self._last_number = self._last_number + 1
        sent = self._sent[connection]
        sent.unrequested.append(event)
        sent.unrequested_bytes += _size(event) or 1
        return event

    def needs_ack(self, connection: int, size: int) -> bool:
        """Returns True if no `AckRequest` covers the events on `connection`, and they exceed `size` bytes."""
        sent = self._sent.get(connection)
        return sent is not None and not sent.requested and sent.unrequested_bytes > size

    def ack_requested(self, connection: int) -> None:
        """Records that an `AckRequest` follows all events on `connection`."""
        sent = self._sent[connection]
        self._sent[connection] = _Sent(sent.requested + sent.unrequested)

    def acknowledged(self, connection: int) -> None:
        """Releases the events that an `Ack` covers."""
        if sent := self._sent.get(connection):
            self._release(sent.requested)
            sent.requested = []

    def lost(self, connection: int) -> None:
        """Handles the end of a connection."""
        sent = self._sent.pop(connection, _Sent())
        if connection == self._connection:
            self._in_doubt += sent.requested + sent.unrequested
        else:
            self._give_up(sent.requested + sent.unrequested)

    def attached(self, connection: int, next_event: int) -> None:
        """Handles `Attached`."""
        self._connection = connection
        events, self._in_doubt = self._in_doubt, []
        if next_event:
            self._release([event for event in events if event.number < next_event])
            self._unsent.extendleft([event for event in reversed(events) if event.number >= next_event])
        else:
            self._give_up(events)

    def _give_up(self, events: list[Event]) -> None:
        if events:
            self._release(events)
            self._unsent.appendleft(Event(gap=True))

    def _release(self, events: list[Event]) -> None:
        size = sum(map(_size, events))
        with self._lock:
            self._free += size


def _size(event: Event) -> int:
    return 0 if event.gap else limits.EVENT_OVERHEAD_BYTES + len(event.payload)
