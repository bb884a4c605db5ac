"""Entries of the call table, and the frames that report a call's status."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto

from .._session.idempotency import Execution
from .._session.messages import Call, Cancelled, Refused, RefusedReason, Result, Started
from .._session.receive_credit import Assembly
from .admission import HEALTH_ACTION, SLOT, Route
from .events import Effect, Send


@dataclass(eq=False)
class Caller:
    """The identifiers that the node assigned to a call."""

    #: None after the connection was lost.
    route: Route | None
    token: bytes
    epoch: int

    def answer(self, result: Result) -> Result:
        """Returns a copy of `result` that is addressed to this call."""
        tag = self.route.tag if self.route else 0
        return dataclasses.replace(result, tag=tag, token=self.token, epoch=self.epoch)


class Stage(Enum):
    """The lifecycle stage of a call."""

    #: Chunks of the payload are outstanding.
    RECEIVING = auto()
    RUNNING = auto()
    #: The handler is being aborted.
    STOPPING = auto()
    #: The result is queued for the transport.
    REPLYING = auto()


@dataclass(eq=False)
class Entry:
    """An in-flight call."""

    request: Call
    #: The first waiter holds the capacity. The others are duplicates of the same idempotent call.
    execution: Execution[Caller]
    deadline: float | None
    stage: Stage = Stage.RUNNING
    assembly: Assembly | None = None
    result: Result | None = None
    #: The id for the call's stream, if the caller asked for one.
    stream_id: str | None = None

    @property
    def is_health(self) -> bool:
        """True for a node's health check."""
        return self.request.action == HEALTH_ACTION


def cancelled(waiter: Caller, home: int | None, *, executed: bool = True) -> Iterator[Effect]:
    """Yields `Cancelled` for `waiter`. A call from an earlier connection is identified by its token."""
    if waiter.route:
        yield Send(waiter.route.connection, SLOT, Cancelled(waiter.route.tag, executed))
    elif home is not None and waiter.token:
        yield Send(home, SLOT, Cancelled(0, executed, waiter.token))


def started(route: Route, call: Call) -> Iterator[Effect]:
    """Yields `Started` if the node requested it."""
    if call.report_start:
        yield Send(route.connection, SLOT, Started(route.tag))


def refused(route: Route, reason: RefusedReason, message: str) -> Effect:
    """Returns the effect that sends `Refused`."""
    return Send(route.connection, SLOT, Refused(route.tag, reason, message))
