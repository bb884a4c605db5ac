"""Subscriptions and paginated lists, as generators that yield items interleaved with I/O steps.

`Stream` and `AsyncStream` execute the steps and pass each `Item` to the application.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Generic, NamedTuple, TypeVar

from .._exceptions import log
from .._random import RANDOM
from ..errors import CallError
from . import limits
from .attempts import BACKOFF, Broken, Exchange, Nodes, Pause, Steps, may_retry, whole
from .failure import of_json
from .handover import Handover
from .http1 import Response
from .method import Message, MethodRequest, StreamRequest
from .request import Request

T = TypeVar("T")


class Read(NamedTuple):
    """Step: wait for the next part of the current response. The result is None after `timeout` seconds."""

    timeout: float | None = None


class Notify(NamedTuple):
    """Step: call a function of the application."""

    callback: Callable[[], object]


class Swap(NamedTuple):
    """Step: set the current connection aside, and continue with the one that was set aside before, if any."""

    #: Whether to close the current connection instead.
    closes: bool = False


class Begun(NamedTuple):
    """Step: the node has accepted the request, so `ready` can return."""


@dataclass(frozen=True)
class Item(Generic[T]):
    """Step: deliver `value` to the application."""

    value: T


@dataclass(frozen=True)
class Page(Generic[T]):
    """One page of a list."""

    items: list[T]
    #: The request for the next page, or None on the last page.
    following: MethodRequest[Page[T]] | None


Step = Exchange | Pause | Read | Swap | Begun | Notify | Item[T]
ItemSteps = Generator[Step[T], Response | Broken | None, None]


def follow(
    nodes: Nodes, request: StreamRequest, read: Callable[[Message, bool], ItemSteps[T]], *, has_renewable_token: bool
) -> ItemSteps[T]:
    """Yields the items of a streaming method, and reopens the stream whenever its connection ends.

    `read` yields the steps for a message. Its second argument is True for the first message after a
    reconnection that may have left a gap.

    A node also ends a stream when its token expires or the access rules change. The stream is then
    reopened with the current token, and fails only if the node rejects that request.

    Raises:
        CallError: The failure is not retryable, or the stream could not be opened within the timeout.
    """
    failures = 0
    handover = Handover()
    while True:
        # Limit the attempts on the first open, where rejected credentials indicate a configuration
        # error that should be reported quickly.
        attempts = 1 if not has_renewable_token else math.inf if failures else limits.ATTEMPTS
        messages = handover.take_successor() or (yield from run_unattended(nodes, request, attempts))
        begun_at = time.monotonic()
        waited = 0.0
        yield Begun()
        try:
            while True:
                for message in messages:
                    if "error" in message:
                        raise of_json(message["error"])
                    if message.get("ending") and not handover.successor:
                        handover.successor = yield from _open_successor(nodes, request)
                    yield from read(*handover.filter(message))
                read_at = time.monotonic()
                response = yield Read(handover.read_timeout)
                waited = time.monotonic() - read_at
                if response is None:
                    handover.timed_out()
                    messages = [{}]
                else:
                    messages = request.read(whole(response))
        except CallError as error:
            if error.code not in ("unauthenticated", "permission_denied") and not may_retry(error, idempotent=True):
                raise
            handover.ended(is_planned=error.reason == "SHUTTING_DOWN", waited=waited)
        yield Swap(closes=True)
        if handover.successor:
            failures = 1
            continue
        # Back off if the stream keeps ending shortly after it was opened.
        failures = 0 if time.monotonic() > begun_at + limits.STABLE_STREAM else failures
        if failures:
            yield Pause(BACKOFF.pause(failures, 0.5))
        failures += 1


def _open_successor(
    nodes: Nodes, request: StreamRequest
) -> Generator[Exchange | Pause | Swap, Response | Broken | None, list[Message] | None]:
    """Opens a second stream, and sets it aside. Returns its first messages, or None if that fails."""
    messages = None
    yield Swap()
    with suppress(CallError):
        messages = yield from run_unattended(nodes, replace(request, timeout=limits.HANDOVER_TIMEOUT), 1)
    yield Swap()
    return messages


def run_unattended(nodes: Nodes, request: Request[T], attempts: float) -> Steps[T]:
    """Opens a stream or polls. While the token is missing or refused, tries up to `attempts` times in the timeout."""
    deadline = time.monotonic() + request.timeout
    failures = 0
    while True:
        try:
            return (yield from nodes.run(replace(request, timeout=deadline - time.monotonic())))
        except CallError as error:
            pause = BACKOFF.pause(failures, RANDOM.random())
            failures += 1
            # The last attempt needs time to connect, or its timeout would hide this error.
            is_late = time.monotonic() + pause + limits.CONNECT_MIN >= deadline
            if error.code != "unauthenticated" or failures >= attempts or is_late:
                raise
            task = "open a stream" if request.is_endless else "poll"
            log.warning("failed to %s: %s; retrying in %.1f s", task, error, pause)
        yield Pause(pause)


def pages(nodes: Nodes, request: MethodRequest[Page[T]]) -> ItemSteps[T]:
    """Yields the items of a paginated list.

    Raises:
        CallError: A page could not be fetched.
    """
    following: MethodRequest[Page[T]] | None = request
    while following:
        page = yield from nodes.run(following)
        yield Begun()
        for item in page.items:
            yield Item(item)
        following = page.following
