"""Records of finished calls for session resumption: results to replay, and the tokens of calls that ran."""

from __future__ import annotations

import dataclasses
import math
from collections import deque
from collections.abc import Iterable

from .._session.messages import Result
from . import limits


class _ExpiringQueue:
    """A FIFO of results with expiry times. Evicts the oldest when the count or size limit is exceeded."""

    def __init__(self, max_count: int, max_bytes: int) -> None:
        self._max_count, self._max_bytes = max_count, max_bytes
        self._bytes = 0
        #: Each result with its expiry time and size.
        self.results: deque[tuple[Result, float, int]] = deque()

    def push(self, result: Result, until: float) -> None:
        if not result.token:
            return
        if result.tag:
            # Tags are scoped to a connection. A replayed result is identified by its token.
            result = dataclasses.replace(result, tag=0)
        size = result.size
        results = self.results
        results.append((result, until, size))
        self._bytes += size
        while len(results) > self._max_count or self._bytes > self._max_bytes:
            self._bytes -= results.popleft()[2]

    def pop(self) -> Result:
        result, _, size = self.results.popleft()
        self._bytes -= size
        return result

    def take_all(self) -> list[Result]:
        return [self.pop() for _ in range(len(self.results))]

    def take(self, tokens: set[bytes]) -> list[Result]:
        taken = [result for result, _, _ in self.results if result.token in tokens]
        self.results = deque(entry for entry in self.results if entry[0].token not in tokens)
        self._bytes = sum(size for _, _, size in self.results)
        return taken

    def expire(self, now: float) -> None:
        while self.results and self.results[0][1] <= now:
            self.pop()


class ReplayBuffer:
    """Results that may have to be replayed after a reconnect."""

    def __init__(self) -> None:
        #: Kept in case their node fails before it has forwarded them.
        self.acknowledged = _ExpiringQueue(limits.SENT_RESULTS, limits.SENT_BYTES)
        self._unsent = _ExpiringQueue(limits.REPLAY_RESULTS, limits.REPLAY_BYTES)

    def keep_unsent(self, result: Result, until: float) -> None:
        """Keeps a result that could not be sent."""
        self._unsent.push(result, until)

    def expire(self, now: float) -> None:
        """Removes expired results."""
        self.acknowledged.expire(now)
        self._unsent.expire(now)

    def tokens(self) -> list[bytes]:
        """Returns the call tokens of the buffered results."""
        return [result.token for result, _, _ in (*self.acknowledged.results, *self._unsent.results)]

    def has_unsent(self) -> bool:
        """Returns True if a result is waiting for a connection."""
        return bool(self._unsent.results)

    def take_unsent(self) -> list[Result]:
        """Removes and returns the results that were not sent, or were lost before their acknowledgement."""
        return self._unsent.take_all()


class Unacknowledged(_ExpiringQueue):
    """The results that were sent on one connection. They are kept until its node acknowledges them."""

    def __init__(self) -> None:
        super().__init__(limits.SENT_RESULTS, limits.SENT_BYTES)
        #: The number of results that were added after the pending `AckRequest`.
        self._unrequested = 0

    def add(self, result: Result) -> None:
        """Keeps a result that was sent."""
        if result.token:
            self.push(result, math.inf)
            self._unrequested += 1

    def request(self) -> None:
        """Records that an `AckRequest` follows all results so far."""
        self._unrequested = 0

    def acknowledge(self) -> list[Result]:
        """Removes and returns the results that an `Ack` covers."""
        return [self.pop() for _ in range(len(self.results) - self._unrequested)]


class EndedCalls:
    """The tokens of recently finished calls.

    If an `Attach` declares its lists of calls complete, the node concludes that any unlisted call
    never started. This list must therefore be marked incomplete whenever it evicts a call early.
    """

    def __init__(self) -> None:
        #: Each call's token and expiry time.
        self._calls: deque[tuple[bytes, float]] = deque()
        #: The latest expiry time of any call that was evicted early.
        self._incomplete_until = 0.0

    def add(self, token: bytes, until: float) -> None:
        """Records a finished call whose caller may wait for the result until `until`."""
        if not token:
            return
        self._calls.append((token, until))
        if len(self._calls) > limits.ENDED_CALLS:
            _, evicted_until = self._calls.popleft()
            if evicted_until > self._incomplete_until:
                self._incomplete_until = evicted_until

    def expire(self, now: float) -> None:
        """Removes calls that no caller can still be waiting for."""
        while self._calls and self._calls[0][1] <= now:
            self._calls.popleft()

    def is_complete(self, now: float) -> bool:
        """Returns True if every call that a caller may still be waiting for is recorded."""
        return self._incomplete_until <= now

    def tokens(self, beside: Iterable[bytes]) -> list[bytes]:
        """Returns the recorded tokens, without duplicates and except those in `beside`."""
        named = set(beside)
        return list(dict.fromkeys(token for token, _ in self._calls if token not in named))
