"""Joins successive subscriptions without gaps or duplicates.

If a node announces the end of a stream, its successor is opened before the rest is read. Those last events are then
skipped in the successor. A subscriber with a backlog may read the announcement too late. The streams have overlapped if
it had to wait for the end, or if a duplicate follows.
"""

from __future__ import annotations

from collections import Counter

from . import limits
from .method import Message


class Handover:
    """The state of a subscription between its streams."""

    def __init__(self) -> None:
        #: The first messages of the next stream, if that is open.
        self.successor: list[Message] | None = None
        #: The events since the successor was opened.
        self._overlap: Counter[int] = Counter()
        #: The events that the previous stream has delivered.
        self._duplicates: Counter[int] = Counter()
        self._has_gap = False
        self._is_unproven = False

    def take_successor(self) -> list[Message] | None:
        """Returns the first messages of the stream that now becomes current, if one is open."""
        messages, self.successor = self.successor, None
        return messages

    @property
    def read_timeout(self) -> float | None:
        """How long to wait for the next message before calling `timed_out`, if there is a limit."""
        return limits.OVERLAP_TIMEOUT if self._is_unproven else None

    def timed_out(self) -> None:
        """Assumes a gap, because no duplicate has proved that the streams overlapped."""
        self._has_gap = True
        self._is_unproven = False

    def filter(self, message: Message) -> tuple[Message, bool]:
        """Returns `message` without any duplicate event, and whether a gap may precede it."""
        if "event" in message:
            if self._is_duplicate(message["event"]):
                message = {**message, "event": None}
            else:
                self._has_gap |= self._is_unproven
            self._is_unproven = False
        has_gap, self._has_gap = self._has_gap, False
        return message, has_gap

    def ended(self, *, is_planned: bool, waited: float) -> None:
        """Handles the end of the current stream, for which the subscriber has waited `waited` seconds."""
        self._has_gap |= not self.successor or not is_planned or self._is_unproven
        self._is_unproven = bool(self.successor) and waited < limits.CAUGHT_UP_AFTER
        self._duplicates = self._overlap if self.successor else Counter()
        self._overlap = Counter()

    def _is_duplicate(self, event: Message) -> bool:
        if not self.successor and not self._duplicates:
            return False
        # No two sessions share an epoch, so that stands for the device.
        key = hash(tuple(event.get(name) for name in ("epoch", "time", "topic", "payload")))
        if self.successor:
            self._overlap[key] += 1
            if len(self._overlap) > limits.HANDOVER_EVENTS:
                self.successor = None
        if key not in self._duplicates:
            return False
        self._duplicates[key] -= 1
        if not self._duplicates[key]:
            del self._duplicates[key]
        return True
