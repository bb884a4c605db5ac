"""De-duplication of idempotent calls.

Calls with the same request id share one execution while it runs, and get its cached result for a
limited time afterwards. If the result has been evicted but the call is still remembered, a
duplicate is refused rather than executed again.
"""

from __future__ import annotations

import hashlib
from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum
from typing import Generic, NamedTuple, TypeVar

W = TypeVar("W")
A = TypeVar("A")


def call_digest(action: str, payload: bytes) -> bytes:
    """Hashes the action and payload, to detect a request id that is reused for a different call."""
    name = action.encode()
    return hashlib.sha256(len(name).to_bytes(8, "big") + name + payload).digest()[:16]


class Bounds(NamedTuple):
    """The limits of an `IdempotencyTable`."""

    #: Maximum total size of cached results. The oldest is evicted first, and marked as lost.
    bytes: int
    #: Maximum number of finished calls. The oldest is forgotten first.
    names: int
    #: How long a finished call is remembered, in seconds.
    age: float
    #: Maximum number of calls that wait for one execution, including the first.
    waiters: int


class Refusal(Enum):
    """Why a duplicate call is refused."""

    #: The request id was used with a different action or payload.
    CONFLICT = "Conflict"
    #: The call was executed, but its result has been evicted.
    LOST = "Lost"
    #: Too many calls wait for the same execution.
    CROWDED = "Crowded"


@dataclass(eq=False)
class Execution(Generic[W]):
    """One execution of a handler, and the calls that wait for it."""

    waiters: list[W] = field(default_factory=list)
    #: The table key, if the call is idempotent.
    key: Hashable = None

    def leave(self, waiter: W) -> bool:
        """Removes a cancelled waiter. Returns False if it is the only waiter, which is kept to receive the abort."""
        if len(self.waiters) > 1:
            self.waiters.remove(waiter)
            return True
        return False


@dataclass
class Answer(Generic[A]):
    """The cached result of a finished call."""

    answer: A
    size: int


@dataclass
class _Entry(Generic[W, A]):
    digest: bytes
    execution: Execution[W]
    #: None while the handler runs.
    outcome: Answer[A] | Refusal | None = None
    until: float = 0.0


class IdempotencyTable(Generic[W, A]):
    """Running and recently finished idempotent calls. `W` is a waiter, and `A` is a result."""

    def __init__(self, bounds: Bounds) -> None:
        self._bounds = bounds
        self._running: dict[Hashable, _Entry[W, A]] = {}
        #: Finished calls, oldest first.
        self._ended: OrderedDict[Hashable, _Entry[W, A]] = OrderedDict()
        self._bytes = 0

    def find(self, key: Hashable, digest: bytes, now: float) -> Execution[W] | Answer[A] | Refusal | None:
        """Returns the execution to join, the cached result, a refusal, or None if the call is new."""
        self.expire(now)
        entry = self._running.get(key) or self._ended.get(key)
        if entry is None:
            return None
        if entry.digest != digest:
            return Refusal.CONFLICT
        if entry.outcome is None and len(entry.execution.waiters) >= self._bounds.waiters:
            return Refusal.CROWDED
        return entry.outcome or entry.execution

    def begin(self, key: Hashable, digest: bytes, execution: Execution[W]) -> None:
        """Records the start of a new execution."""
        execution.key = key
        self._running[key] = _Entry(digest, execution)

    def finish(self, execution: Execution[W], answer: Answer[A] | None, now: float) -> None:
        """Records the end of an execution. If `answer` is None, the call is forgotten and can run again."""
        entry = self._running.get(execution.key)
        if entry is None or entry.execution is not execution:
            return
        del self._running[execution.key]
        if answer is None:
            return
        entry.outcome, entry.until = answer, now + self._bounds.age
        self._ended[execution.key] = entry
        self._bytes += answer.size
        self._shrink()

    def expire(self, now: float) -> None:
        """Removes expired calls."""
        while self._ended and next(iter(self._ended.values())).until <= now:
            self._forget_oldest()

    def _shrink(self) -> None:
        while len(self._ended) > self._bounds.names:
            self._forget_oldest()
        for entry in self._ended.values():
            if self._bytes <= self._bounds.bytes:
                return
            if isinstance(entry.outcome, Answer):
                self._bytes -= entry.outcome.size
                entry.outcome = Refusal.LOST

    def _forget_oldest(self) -> None:
        _, entry = self._ended.popitem(last=False)
        if isinstance(entry.outcome, Answer):
            self._bytes -= entry.outcome.size
