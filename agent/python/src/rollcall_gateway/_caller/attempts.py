"""Which node a call goes through, and whether it is sent again: a generator that its driver feeds with what happened.

The rules are those of the client in Rust, which `docs/calling/grpc.md` describes.
"""

from __future__ import annotations

import time
from collections.abc import Generator
from typing import Any, NamedTuple, TypeVar

from .._random import RANDOM
from .._session.backoff import A_FIFTH, Backoff
from ..errors import CallError, NotExecuted, PerhapsExecuted
from . import limits
from .http1 import Response
from .request import Request

DEADLINE = "DEADLINE"
UNAUTHENTICATED = "UNAUTHENTICATED"

T = TypeVar("T")

BACKOFF = Backoff(limits.BACKOFF_MIN, limits.BACKOFF_MAX, A_FIFTH)


class Exchange(NamedTuple):
    """Send a request to a node, and wait for its response, or for the first part of one without an end."""

    request: Request[Any]
    #: The node's place in the list.
    node: int
    #: How long a connection may take, in seconds.
    connect_timeout: float
    #: How many seconds the response may take.
    timeout: float


class Pause(NamedTuple):
    """Wait for so many seconds."""

    seconds: float


class Broken(NamedTuple):
    """There is no response."""

    message: str
    #: False if no node can have read the request.
    was_sent: bool
    #: `DEADLINE` if the time was over, `UNAUTHENTICATED` if there is no token.
    reason: str = ""

    @property
    def says_node_is_away(self) -> bool:
        """True if the node cannot be reached, or has said nothing for longer than it may."""
        return not self.reason if not self.was_sent else self.reason == DEADLINE


#: The time was over before anything could be sent.
TOO_LATE = Broken("the time was over before there was a connection", was_sent=False, reason=DEADLINE)

Steps = Generator[Exchange | Pause, Response | Broken | None, T]


class RetryBudget:
    """Keeps retries from multiplying an overload, as gRPC's `retryThrottling` does.

    It has no lock, which a forked child could inherit in the locked state. A lost update costs at most one retry.
    """

    def __init__(self) -> None:
        self._tokens = limits.RETRY_TOKENS

    def earn(self) -> None:
        """A call did not fail, or failed in a way that says nothing about the cluster."""
        self._tokens = min(self._tokens + limits.RETRY_EARNS, limits.RETRY_TOKENS)

    def charge(self) -> bool:
        """An attempt failed. True if more than half of the tokens are left, so that it may be retried."""
        self._tokens = max(self._tokens - 1, 0)
        return self._tokens > limits.RETRY_TOKENS / 2


def may_retry(error: CallError, *, idempotent: bool) -> bool:
    """True if a failed call may be sent again."""
    if isinstance(error, NotExecuted):
        return error.code == "unavailable" or (error.code == "resource_exhausted" and error.retry_after is not None)
    if isinstance(error, PerhapsExecuted):
        # Without a reason, the connection failed, or a proxy.
        was_lost = error.code == "aborted" or not error.reason
        return idempotent and was_lost and error.reason not in ("DEADLINE", "CANCELLED")
    return False


class Nodes:
    """The nodes that calls go through, by turns."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._turn = RANDOM.randrange(count)
        #: Until when nodes that could not be reached are passed over.
        self._away = [0.0] * count
        self._budget = RetryBudget()

    def run(self, request: Request[T]) -> Steps[T]:
        """Yields what is to be done for a request, and returns its answer.

        Raises:
            CallError: it failed.
        """
        deadline = time.monotonic() + request.timeout
        former, uncertain, untried, attempts = -1, None, self._count, 1
        while True:
            node = self._next(former)
            left = deadline - time.monotonic()
            # A node that does not answer gets its share of the time, and no more.
            share = max(left / max(untried, 1), limits.CONNECT_MIN)
            connect_timeout = min(share, limits.CONNECT_TIMEOUT)
            # A node that hangs does not hold up for long what goes on anywhere.
            patience = min(left, limits.BEGIN_TIMEOUT) if request.is_endless else left
            response = yield Exchange(request, node, connect_timeout, patience)
            former = node
            try:
                answer = request.read(whole(response))
            except CallError as error:
                failure = error
            else:
                self._away[node] = 0.0
                self._budget.earn()
                return answer
            if isinstance(response, Broken) and response.says_node_is_away:
                self._away[node] = time.monotonic() + limits.REDIAL_INTERVAL
                untried -= 1
                # If no node has seen this attempt, another one adds no load.
                if not response.was_sent and untried > 0 and time.monotonic() < deadline:
                    continue
            pause = self._pause(failure, request, attempts)
            if pause is None or time.monotonic() + pause >= deadline:
                raise _sum_up(failure, uncertain)
            if not isinstance(failure, NotExecuted):
                uncertain = failure
            yield Pause(pause)
            attempts += 1

    def _next(self, former: int) -> int:
        """The next node: one that could be reached lately if there is one, and another than the former."""
        self._turn += 1
        now = time.monotonic()
        order = [(self._turn + step) % self._count for step in range(self._count)]
        return min(order, key=lambda node: (self._away[node] > now, node == former))

    def _pause(self, error: CallError, request: Request[T], attempts: int) -> float | None:
        """How long to wait before the next attempt; None: there is none."""
        has_hung = request.is_endless and error.reason == DEADLINE
        if not has_hung and not may_retry(error, idempotent=request.is_idempotent):
            self._budget.earn()
            return None
        if not request.is_endless and (not self._budget.charge() or attempts >= limits.ATTEMPTS):
            return None
        if error.retry_after is not None:
            return error.retry_after
        return BACKOFF.pause(attempts - 1, RANDOM.random())


def whole(response: Response | Broken | None) -> Response:
    """The response, if there is one.

    Raises:
        CallError: there is none.
    """
    if isinstance(response, Response):
        return response
    broken = response or Broken("nothing was sent", was_sent=False)
    code = {DEADLINE: "deadline_exceeded", UNAUTHENTICATED: "unauthenticated"}.get(broken.reason, "unavailable")
    raise (PerhapsExecuted if broken.was_sent else NotExecuted)(broken.message, reason=broken.reason, code=code)


def _sum_up(last: CallError, uncertain: CallError | None) -> CallError:
    """What is known of a call after its last attempt: never less than after an earlier one."""
    return uncertain if uncertain and isinstance(last, NotExecuted) else last
