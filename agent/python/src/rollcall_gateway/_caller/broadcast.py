"""Broadcasts: one call to each matching device that is connected."""

from __future__ import annotations

import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from .._exceptions import log
from ..errors import CallError, PerhapsExecuted
from . import limits
from .attempts import DEADLINE, Nodes, whole
from .call import Answer
from .failure import of_json
from .method import Message, StreamRequest, duration, request_of
from .results import answer_of, error_of
from .streams import Begun, Item, ItemSteps, Notify, Read, Swap


@dataclass(frozen=True)
class BroadcastResult:
    """The result of one device's call in a broadcast. Either `answer` or `error` is set."""

    device_id: str
    answer: Answer | None
    error: CallError | None


@dataclass(frozen=True)
class OfflineDevices:
    """The enabled devices that match a broadcast, but were not connected when it started."""

    count: int
    #: The ids of up to 1,000 of them, sorted.
    device_ids: list[str]


OnOffline = Callable[[OfflineDevices], object]


class _Request(StreamRequest):
    @property
    def is_persistent(self) -> bool:
        """Always False: a broadcast is retried like a call, and not after its node has hung."""
        return False


def broadcast(
    nodes: Nodes, message: Message, timeout: float, on_offline: OnOffline | None
) -> ItemSteps[BroadcastResult]:
    """Returns the steps that send a `BroadcastRequest` and yield its results."""
    fields = request_of({**message, "timeout": duration(timeout)}, limits.TIMEOUT)
    request = _Request("/rollcall.v1.InvokeService/Broadcast", **{**fields, "is_idempotent": message["idempotent"]})

    def steps() -> ItemSteps[BroadcastResult]:
        warn_if_unsent.detach()
        messages = yield from nodes.run(request)
        deadline = time.monotonic() + timeout
        yield Begun()
        try:
            yield from _results(request, messages, deadline, on_offline)
        except CallError as error:
            yield Swap(closes=True)
            problem = f"the broadcast was interrupted, and devices without a result may have run it: {error.message}"
            raise PerhapsExecuted(problem, reason=error.reason, code=error.code, node=error.node) from None
        yield Swap(closes=True)

    warning = "the broadcast of %r was not sent, because its results were never read"
    warn_if_unsent = weakref.finalize(request, log.warning, warning, message["action"])
    return steps()


def _results(
    request: _Request, messages: list[Message], deadline: float, on_offline: OnOffline | None
) -> ItemSteps[BroadcastResult]:
    """Yields the results up to the summary, which proves that none is missing."""
    while True:
        for message in messages:
            if "error" in message:
                raise of_json(message["error"])
            if "summary" in message:
                return
            if on_offline and (offline := message.get("start", {}).get("offline")):
                devices = OfflineDevices(int(offline.get("count", 0)), offline.get("device_ids", []))
                yield Notify(partial(on_offline, devices))
            if "result" in message:
                yield Item(_result(message["result"]))
        response = yield Read(max(deadline - time.monotonic(), 0) + limits.BROADCAST_END_TIMEOUT)
        if response is None:
            raise PerhapsExecuted("timed out waiting for the node", reason=DEADLINE, code="deadline_exceeded")
        messages = request.read(whole(response))


def _result(result: Message) -> BroadcastResult:
    if "response" in result:
        return BroadcastResult(result["device_id"], answer_of(result["response"]), None)
    return BroadcastResult(result["device_id"], None, error_of(result["failure"]))
