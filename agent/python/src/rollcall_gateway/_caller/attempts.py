"""Node selection, failover and retries.

`Nodes.run` is a generator that performs no I/O. It yields an `Exchange` or a `Pause`; the client
executes that step and sends back the `Response`, or `Broken` if there was none. A call stream
sends back the `Answer` or `CallError` that it has decoded, or `Declined`.

Requests rotate over the nodes. If a node is unreachable and the request was not sent, the next node
is tried immediately. Other retries use exponential backoff, and are limited by `limits.ATTEMPTS`,
the deadline and a `RetryBudget`. A call that may have executed is retried only if it is idempotent.
The retry rules are shared with the other clients and described in `docs/reference/calls.md`.
"""

from __future__ import annotations

import time
from collections.abc import Generator
from typing import Any, NamedTuple, TypeVar, cast

from .._random import RANDOM
from .._session.backoff import GRPC_JITTER, Backoff
from ..errors import CallError, NotExecuted, PerhapsExecuted
from . import limits
from .call import Answer
from .http1 import Response
from .request import Request

DEADLINE = "DEADLINE"
UNAUTHENTICATED = "UNAUTHENTICATED"

T = TypeVar("T")

BACKOFF = Backoff(limits.BACKOFF_MIN, limits.BACKOFF_MAX, GRPC_JITTER)


class Exchange(NamedTuple):
    """Step: send a request to a node and wait for the response, or for the first part of a streaming response."""

    request: Request[Any]
    #: Index into the client's list of nodes.
    node: int
    #: The limit for a connection attempt that keeps making progress, in seconds.
    connect_timeout: float
    #: Timeout for the response, in seconds.
    timeout: float


class Pause(NamedTuple):
    """Step: sleep before the next attempt."""

    seconds: float


class Broken(NamedTuple):
    """The result of an `Exchange` that produced no response."""

    message: str
    #: False if the node cannot have received the request.
    was_sent: bool
    #: `DEADLINE` after a timeout, `UNAUTHENTICATED` if no token could be obtained, otherwise empty.
    reason: str = ""

    @property
    def is_node_down(self) -> bool:
        """True if the node was unreachable, or did not respond before the timeout."""
        return not self.reason if not self.was_sent else self.reason == DEADLINE


class Declined(NamedTuple):
    """The result of a call that was not executed because its stream was ending."""

    error: NotExecuted


#: The deadline passed before the request could be sent.
TOO_LATE = Broken("the deadline passed before the request could be sent", was_sent=False, reason=DEADLINE)
#: The program interrupted its wait, possibly after the request was sent.
INTERRUPTED = Broken("the wait for the node's response was interrupted", was_sent=True)

Result = Response | Broken | Answer | CallError | Declined
Steps = Generator[Exchange | Pause, Result | None, T]


class RetryBudget:
    """Keeps retries from multiplying an overload, as gRPC's `retryThrottling` does.

    It has no lock, which a forked child could inherit in the locked state. A lost update costs at most one retry.
    """

    def __init__(self) -> None:
        self._tokens = limits.RETRY_TOKENS

    def earn(self) -> None:
        """Credits the budget after a success, or after a failure that is not retryable."""
        if self._tokens < limits.RETRY_TOKENS:
            self._tokens = min(self._tokens + limits.RETRY_TOKEN_RATIO, limits.RETRY_TOKENS)

    def charge(self) -> bool:
        """Charges a failed attempt. Returns True if more than half of the tokens remain, which allows a retry."""
        self._tokens = max(self._tokens - 1, 0)
        return self._tokens > limits.RETRY_TOKENS / 2


def may_retry(error: CallError, *, idempotent: bool) -> bool:
    """Returns True if it is safe and useful to retry after `error`."""
    if isinstance(error, NotExecuted):
        return error.code == "unavailable" or (error.code == "resource_exhausted" and error.retry_after is not None)
    if isinstance(error, PerhapsExecuted):
        # An error without a reason comes from the connection or from a proxy.
        was_lost = error.code == "aborted" or not error.reason
        return idempotent and was_lost and error.reason not in ("DEADLINE", "CANCELLED")
    return False


class Nodes:
    """Round-robin selection and retry state for a client's nodes."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._turn = RANDOM.randrange(count)
        #: For each node, the time until which it is skipped because it was unreachable.
        self._skip_until = [0.0] * count
        self._budget = RetryBudget()

    def run(self, request: Request[T], begun: tuple[int, float] | None = None) -> Steps[T]:
        """Yields the steps that perform `request`, and returns its decoded response.

        `begun` is the node and the deadline of the first attempt, if the client has already chosen them.

        Raises:
            CallError: The request failed and cannot be retried.
        """
        node, deadline = begun or (self.next(), time.monotonic() + request.timeout)
        uncertain = None
        untried = self._count
        attempts = 1
        resends = 0
        while True:
            left = deadline - time.monotonic()
            # Divide the remaining time among the untried nodes, so that one cannot use it all.
            connect_timeout = max(left / max(untried, 1), limits.CONNECT_MIN)
            # Any node can serve a stream or a long poll, so give up early on one that hangs.
            timeout = min(left, limits.BEGIN_TIMEOUT) if request.is_persistent else left
            response = yield Exchange(request, node, connect_timeout, timeout)
            try:
                answer = _decoded(request, response)
            except CallError as error:
                failure = error
            else:
                self.succeeded(node)
                return answer
            if isinstance(response, Declined) and resends < limits.RESENDS and time.monotonic() < deadline:
                resends += 1
                node = self.next(node)
                continue
            if isinstance(response, Broken) and response.is_node_down:
                self._skip_until[node] = time.monotonic() + limits.REDIAL_INTERVAL
                untried -= 1
                # The request was not sent, so failing over adds no load and does not use the retry
                # budget.
                if not response.was_sent and untried > 0 and time.monotonic() < deadline:
                    node = self.next(node)
                    continue
            pause = self._pause(failure, request, attempts)
            if pause is None or time.monotonic() + pause >= deadline:
                raise _error_to_report(failure, uncertain)
            if not isinstance(failure, NotExecuted):
                uncertain = failure
            yield Pause(pause)
            attempts += 1
            node = self.next(node)

    def succeeded(self, node: int) -> None:
        """Records a successful request."""
        self._skip_until[node] = 0.0
        self._budget.earn()

    def next(self, previous: int = -1) -> int:
        """Picks the next node, preferring reachable nodes, and then any node other than `previous`."""
        if self._count == 1:
            return 0
        self._turn += 1
        now = time.monotonic()
        node = self._turn % self._count
        if node != previous and self._skip_until[node] <= now:
            return node
        order = [(self._turn + step) % self._count for step in range(self._count)]
        return min(order, key=lambda node: (self._skip_until[node] > now, node == previous))

    def _pause(self, error: CallError, request: Request[T], attempts: int) -> float | None:
        """Returns the delay before the next attempt in seconds, or None if the request must not be retried."""
        has_hung = request.is_persistent and error.reason == DEADLINE
        if not has_hung and not may_retry(error, idempotent=request.is_idempotent):
            self._budget.earn()
            return None
        if not request.is_persistent and (not self._budget.charge() or attempts >= limits.ATTEMPTS):
            return None
        if error.retry_after is not None:
            return error.retry_after
        return BACKOFF.pause(attempts - 1, RANDOM.random())


def _decoded(request: Request[T], result: Result | None) -> T:
    """Returns the value of a successful exchange, and raises the `CallError` of a failed one."""
    if isinstance(result, Answer):
        return cast(T, result)
    if isinstance(result, CallError):
        raise result
    if isinstance(result, Declined):
        raise result.error
    return request.read(whole(result))


def whole(response: Response | Broken | None) -> Response:
    """Returns `response` if it is a `Response`.

    Raises:
        CallError: The exchange was `Broken`.
    """
    if isinstance(response, Response):
        return response
    broken = response or Broken("nothing was sent", was_sent=False)
    code = {DEADLINE: "deadline_exceeded", UNAUTHENTICATED: "unauthenticated"}.get(broken.reason, "unavailable")
    raise (PerhapsExecuted if broken.was_sent else NotExecuted)(broken.message, reason=broken.reason, code=code)


def _error_to_report(last: CallError, uncertain: CallError | None) -> CallError:
    """Picks the error to report. A call that may have executed earlier is never reported as `NotExecuted`."""
    return uncertain if uncertain and isinstance(last, NotExecuted) else last
