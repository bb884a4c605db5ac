"""Flow control and reassembly for payloads that arrive in chunks."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Hashable
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)

#: Smaller chunks share a buffer, so that memory does not depend on the number of chunks.
_SMALL_PART_BYTES = 4_096


class ReceiveCredit(Generic[K]):
    """Grants credit to bound the memory of partially received payloads. `K` identifies a payload.

    Payloads are admitted in arrival order, and each gets credit for its whole remainder at once.
    Every admitted payload can therefore complete; partial grants could deadlock with many
    half-received payloads.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        #: The admitted payloads, and the bytes reserved for each.
        self._admitted: dict[K, int] = {}
        self._admitted_bytes = 0
        self._waiting: OrderedDict[K, int] = OrderedDict()
        #: Credit that was granted but not yet sent.
        self._unsent_grants: deque[tuple[K, int]] = deque()

    def begin(self, key: K, missing: int, *, on_credit: bool = True) -> bool:
        """Registers a payload. Returns False if the sender does not use credit and the payload does not fit."""
        if on_credit:
            self._waiting[key] = missing
            self._admit_waiting()
        elif self._fits(missing):
            self._admit(key, missing)
        else:
            return False
        return True

    def end(self, key: K) -> None:
        """Releases the reservation of a completed or abandoned payload."""
        self._admitted_bytes -= self._admitted.pop(key, 0)
        self._waiting.pop(key, None)
        self._admit_waiting()

    def let_pass(self, key: K, missing: int) -> None:
        """Grants credit without a reservation for a rejected payload, whose chunks will be discarded."""
        if missing and key not in self._admitted and key not in self._waiting:
            self._unsent_grants.append((key, missing))

    def next_credit(self) -> tuple[K, int] | None:
        """Removes and returns the next grant to send, if there is one."""
        return self._unsent_grants.popleft() if self._unsent_grants else None

    def _fits(self, missing: int) -> bool:
        """Returns True if `missing` bytes fit. A payload above the limit fits only if no other is admitted."""
        return not self._admitted or self._admitted_bytes + missing <= self._limit

    def _admit(self, key: K, missing: int) -> None:
        self._admitted_bytes += missing - self._admitted.get(key, 0)
        self._admitted[key] = missing

    def _admit_waiting(self) -> None:
        while self._waiting:
            key, missing = next(iter(self._waiting.items()))
            if not self._fits(missing):
                return
            del self._waiting[key]
            self._admit(key, missing)
            self._unsent_grants.append((key, missing))


class Assembly:
    """Reassembles a payload from its chunks."""

    def __init__(self, first: bytes, expected: int) -> None:
        self._parts: list[bytes | bytearray] = [first]
        self._missing = expected - len(first)

    def push(self, part: bytes, *, last: bool) -> bytes | None:
        """Appends a chunk, and returns the payload once it is complete.

        Raises:
            ValueError: The chunks do not add up to the announced length.
        """
        self._missing -= len(part)
        if self._missing < 0 or (self._missing == 0) != last:
            raise ValueError("a payload's chunks do not add up to its announced length")
        if len(part) >= _SMALL_PART_BYTES:
            self._parts.append(part)
        elif isinstance(tail := self._parts[-1], bytearray):
            tail += part
        else:
            self._parts.append(bytearray(part))
        return b"".join(self._parts) if last else None
