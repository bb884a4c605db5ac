"""Records of finished calls for session resumption: results to replay, and the tokens of calls that ran."""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from .._session.messages import Result
from . import limits


class _Shelf:
    """A FIFO of results with expiry times. Evicts the oldest when the count or size limit is exceeded."""

    def __init__(self, most: int, most_bytes: int) -> None:
        self._most, self._most_bytes = most, most_bytes
        self._bytes = 0
        self.results: deque[tuple[Result, float]] = deque()

    def push(self, result: Result, until: float) -> None:
        self.results.append((result, until))
        self._bytes += result.size
        while len(self.results) > self._most or self._bytes > self._most_bytes:
            self.pop()

    def pop(self) -> Result:
        result, _ = self.results.popleft()
        self._bytes -= result.size
        return result

    def expire(self, now: float) -> None:
        while self.results and self.results[0][1] <= now:
            self.pop()


class ReplayBuffer:
    """Results that may have to be replayed after a reconnect."""

    def __init__(self) -> None:
        self._sent = _Shelf(limits.SENT_RESULTS, limits.SENT_BYTES)
        self._unsent = _Shelf(limits.REPLAY_RESULTS, limits.REPLAY_BYTES)

    def keep_unsent(self, result: Result, until: float) -> None:
        """Keeps a result that could not be sent."""
        self._keep(self._unsent, result, until)

    def keep_sent(self, result: Result, until: float) -> None:
        """Keeps a result that was sent on a connection which may have been dead already."""
        self._keep(self._sent, result, until)

    def expire(self, now: float) -> None:
        """Removes expired results."""
        self._sent.expire(now)
        self._unsent.expire(now)

    def tokens(self) -> list[bytes]:
        """Returns the call tokens of the buffered results."""
        return [result.token for result, _ in (*self._sent.results, *self._unsent.results)]

    def replay(self, until: float) -> list[Result]:
        """Returns all buffered results for replay, and retains the unsent ones as sent until `until`."""
        results = [result for result, _ in (*self._sent.results, *self._unsent.results)]
        while self._unsent.results:
            self._sent.push(self._unsent.pop(), until)
        return results

    @staticmethod
    def _keep(shelf: _Shelf, result: Result, until: float) -> None:
        if result.token:
            # Tags are scoped to a connection. A replayed result is identified by its token.
            shelf.push(dataclasses.replace(result, tag=0), until)


class _Ended(NamedTuple):
    token: bytes
    until: float


class EndedCalls:
    """The tokens of recently finished calls.

    A node treats a call that a complete `Attach` does not list as never started, so this list must
    be marked incomplete whenever it evicts a call early.
    """

    def __init__(self) -> None:
        self._calls: deque[_Ended] = deque()
        #: The latest expiry time of any call that was evicted early.
        self._incomplete_until = 0.0

    def add(self, token: bytes, until: float) -> None:
        """Records a finished call whose caller may wait for the result until `until`."""
        if not token:
            return
        self._calls.append(_Ended(token, until))
        if len(self._calls) > limits.ENDED_CALLS:
            self._incomplete_until = max(self._incomplete_until, self._calls.popleft().until)

    def expire(self, now: float) -> None:
        """Removes calls that no caller can still be waiting for."""
        while self._calls and self._calls[0].until <= now:
            self._calls.popleft()

    def is_complete(self, now: float) -> bool:
        """Returns True if every call that a caller may still be waiting for is recorded."""
        return self._incomplete_until <= now

    def tokens(self, beside: Iterable[bytes]) -> list[bytes]:
        """Returns the recorded tokens, except those in `beside`."""
        named = set(beside)
        return [call.token for call in self._calls if call.token not in named]
