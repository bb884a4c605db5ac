"""Rollouts: device commands that the cluster delivers to a group in waves."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Generic, Literal, TypeVar, cast

from .. import _arguments as arguments
from ..errors import CallError, NotExecuted, PerhapsExecuted
from . import limits
from .attempts import DEADLINE, Nodes, Steps, may_retry
from .call import log_index
from .commands import send_message
from .http1 import Response
from .method import Message, MethodRequest, duration, request_of, time_of, without_unset
from .streams import Begun, Item, ItemSteps, run_unattended

RolloutState = Literal["STORING", "SCHEDULED", "RUNNING", "PAUSED", "PASSED", "COMPLETED", "EXPIRED", "CANCELLED"]
PauseReason = Literal["TOO_MANY_FAILURES", "DEVICES_LOST", "RESTORED"]

T = TypeVar("T")
Started = TypeVar("Started", covariant=True)
One = TypeVar("One", covariant=True)
Many = TypeVar("Many", covariant=True)
Changes = TypeVar("Changes", covariant=True)
Resumed = TypeVar("Resumed", covariant=True)

_SERVICE = "/rollcall.v1.CommandService"
_COUNTS = ("devices", "succeeded", "failed", "running", "waiting", "not_sent", "expired", "cancelled", "lost")


@dataclass(frozen=True)
class Rollout:
    """A snapshot of a rollout. To see its devices, pass `group` and `key` to `Commands.list`."""

    rollout_id: str
    namespace: str
    group: str
    action: str
    #: The key that the rollout's commands share.
    key: str
    #: The identity that started the rollout.
    sender: str
    #: True if no command is delivered because `sender` is revoked.
    sender_revoked: bool
    #: `PASSED` means that every wave has passed, but some devices have no result yet.
    state: RolloutState
    #: Set in the state `PAUSED`.
    pause_reason: PauseReason | None
    #: A human-readable explanation of the state.
    message: str
    #: The cumulative percentages of the devices that the waves reach.
    waves: tuple[float, ...]
    #: The current wave, counted from 1.
    wave: int
    #: The failure limit. One of the two is set.
    max_failed: int | None
    max_failed_percent: float | None
    #: The time between waves, in seconds.
    wave_wait: float
    create_time: datetime
    #: The requested start of the first wave, if any.
    start_time: datetime | None
    #: When the current wave's `wave_wait` ends. Set once the wave has its results.
    wait_end_time: datetime | None
    #: When the commands that have not been sent expire.
    expire_time: datetime
    #: The number of devices, which is the sum of the next seven counts.
    devices: int
    succeeded: int
    #: Includes the commands whose outcome is unknown.
    failed: int
    running: int
    #: The devices of the current wave that are offline or busy.
    waiting: int
    #: The devices that are left for later waves.
    not_sent: int
    expired: int
    cancelled: int
    #: The disconnected devices that caused a pause. They also count as `succeeded` or `running`.
    lost: int
    #: The registry index of the last change. Can be passed as `min_index`.
    revision: int

    @property
    def is_in_progress(self) -> bool:
        """False once the rollout has passed, paused or ended, or its sender is revoked."""
        return self.state in ("STORING", "SCHEDULED", "RUNNING") and not self.sender_revoked


@dataclass(frozen=True)
class StartedRollout:
    """The result of `Rollouts.start`."""

    rollout: Rollout
    #: The number of devices that got no command, because their queue is full or a different command
    #: has the same key.
    refused: int


@dataclass(frozen=True)
class ResumedRollout:
    """The result of `Rollouts.resume`."""

    rollout: Rollout
    #: The number of failed commands that were replaced with new ones.
    retried: int


class LatestRevision:
    """The latest revision that a client has seen. Its reads wait for it, because the next node may lag."""

    def __init__(self) -> None:
        # One tuple and no lock, which a forked child could inherit in the locked state.
        self._latest = (0, 0.0)

    def get(self) -> int:
        """Returns the revision, or 0 if it has expired."""
        revision, expires = self._latest
        return revision if time.monotonic() < expires else 0

    def raise_to(self, revision: int) -> None:
        """Records a revision, unless a later one is known."""
        if revision >= self.get():
            self._latest = (revision, time.monotonic() + limits.REVISION_LIFETIME)


class Rollouts(Generic[Started, One, Many, Changes, Resumed]):
    """The rollout API, available as `client.rollouts`.

    With an `AsyncClient`, iterate over `watch` with `async for`, and await the other methods. Failed
    requests raise `CallError`. Invalid arguments raise `TypeError` or `ValueError` before anything is
    sent. A client's reads include its own changes, whichever node they reach.
    """

    def __init__(
        self,
        nodes: Nodes,
        perform: Callable[[Steps[Any]], Any],
        stream: Callable[[ItemSteps[Rollout]], Changes],
        revision: LatestRevision,
        *,
        has_renewable_token: bool,
    ) -> None:
        self._has_renewable_token = has_renewable_token
        self._nodes, self._perform, self._stream, self._revision = nodes, perform, stream, revision

    def start(
        self,
        group: str,
        action: str,
        value: Any = None,
        *,
        key: str,
        all_devices: bool = False,
        labels: Mapping[str, str] | None = None,
        waves: Iterable[float] | None = None,
        max_failed: int | None = None,
        max_failed_percent: float | None = None,
        wave_wait: float | None = None,
        start_time: datetime | None = None,
        ttl: float | None = None,
        idempotent: bool = False,
        concurrent: bool = False,
        max_attempts: int | None = None,
        timeout: float | None = None,
        metadata: Mapping[str, str] | None = None,
        content_type: str | None = None,
        namespace: str | None = None,
    ) -> Started:
        """Stores a rollout and returns `StartedRollout`. The cluster then runs it without this client.

        Args:
            group: The group of the devices.
            action: The name of the action.
            value: The handler's argument: a JSON-serializable value or bytes, at most 64 KiB.
            key: The rollout's name in its group. Starting it again adds the devices that match now, and
                changes the waves, the failure limit and the times that you pass.
            all_devices: Selects every device of the group. Required unless `labels` is given.
            labels: Selects only devices that have all of these labels. Must not be empty.
            waves: Increasing cumulative percentages of the devices, such as `[1, 10, 100]`. Defaults to
                a single wave.
            max_failed: The rollout pauses if more devices fail or disappear. Defaults to 0.
            max_failed_percent: Replaces `max_failed` with a percentage of the devices reached so far.
            wave_wait: The time after each wave in seconds, which its devices must outlive. Defaults to
                two minutes; 0 disables that check.
            start_time: When the first wave begins, with a time zone. Defaults to immediately.
            ttl: Total time for waiting and running, in seconds from `start_time`. Defaults to one day
                plus the waiting times.
            idempotent: See `Commands.send`.
            concurrent: See `Commands.send`.
            max_attempts: See `Commands.send`.
            timeout: See `Commands.send`.
            metadata: See `Commands.send`.
            content_type: See `Commands.send`.
            namespace: The namespace of the group.

        Raises:
            CallError: No device matches, or the request failed. It is safe to repeat.
        """
        command = send_message(
            group,
            action,
            value,
            device=None,
            all_devices=all_devices,
            labels=labels,
            key=key,
            ttl=ttl,
            idempotent=idempotent,
            concurrent=concurrent,
            max_attempts=max_attempts,
            timeout=timeout,
            metadata=metadata,
            content_type=content_type,
            namespace=namespace,
        )
        message = {
            "command": without_unset(command),
            "waves": None if waves is None else _waves(waves),
            **_limit(max_failed, max_failed_percent),
            "wave_wait": duration(arguments.optional_seconds("wave_wait", wave_wait)),
            "start_time": None if start_time is None else arguments.timestamp("start_time", start_time),
        }

        def read(answer: Message) -> StartedRollout:
            return StartedRollout(self._read(answer), int(answer.get("refused", 0)))

        return cast(Started, self._ask("StartRollout", message, read))

    def get(self, rollout_id: str, *, min_index: int | None = None) -> One:
        """Returns a `Rollout`.

        Args:
            rollout_id: The id that the cluster assigned to the rollout.
            min_index: Waits until the node has applied this registry index. Pass `Rollout.revision` to
                read a change that another client has just made.

        Raises:
            CallError: The rollout does not exist, or the request failed.
        """
        return cast(One, self._ask("GetRollout", self._query(rollout_id, min_index), self._read))

    def list(
        self,
        *,
        group: str | None = None,
        key: str | None = None,
        min_index: int | None = None,
        namespace: str | None = None,
    ) -> Many:
        """Returns a list of the matching rollouts, newest first.

        Args:
            group: Selects only rollouts for this group.
            key: Selects only rollouts with this key.
            min_index: See `get`.
            namespace: The namespace of the rollouts.

        Raises:
            CallError: The request failed.
        """
        message = {
            "namespace": arguments.optional_text("namespace", namespace),
            "group": arguments.optional_name("group", group),
            "key": arguments.optional_name("key", key),
            "min_index": self._min_index(min_index),
        }

        def read(answer: Message) -> Iterable[Rollout]:
            return [self._seen(rollout) for rollout in answer.get("rollouts", [])]

        return cast(Many, self._ask("ListRollouts", message, read))

    def wait(self, rollout_id: str, *, timeout: float | None = None, min_index: int | None = None) -> One:
        """Returns the `Rollout` once it has passed, paused or ended, or its sender is revoked.

        Check its `state`, because a pause raises no exception. The wait survives restarts of the nodes.

        Args:
            rollout_id: The id that the cluster assigned to the rollout.
            timeout: The longest wait in seconds. Defaults to no limit.
            min_index: See `get`.

        Raises:
            TimeoutError: The rollout is still in progress after `timeout`. It continues.
            CallError: The rollout does not exist, access is denied, or no node has responded for five
                minutes (30 s at first).
        """
        query, seconds = self._query(rollout_id, min_index), arguments.optional_seconds("timeout", timeout)
        return cast(One, self._perform(self._wait(query, math.inf if seconds is None else seconds)))

    def watch(self, rollout_id: str, *, min_index: int | None = None) -> Changes:
        """Returns a stream of the `Rollout` and its changes, which ends with the result of `wait`.

        Changes in quick succession are merged. Closing the stream takes effect after the current poll,
        which normally lasts up to five seconds.

        Args:
            rollout_id: The id that the cluster assigned to the rollout.
            min_index: See `get`.
        """
        return self._stream(self._watch(self._query(rollout_id, min_index)))

    def resume(self, rollout_id: str, *, retry_failed: bool = False) -> Resumed:
        """Continues a paused rollout, accepts its failures so far, and returns `ResumedRollout`.

        Args:
            rollout_id: The id that the cluster assigned to the rollout.
            retry_failed: Also runs the failed commands again, including those whose outcome is unknown.

        Raises:
            PerhapsExecuted: The request may have taken effect. Read the rollout before you repeat it,
                because it may have paused again for new failures.
            CallError: The rollout is cancelled or has expired, or the request failed.
        """
        retries = arguments.flag("retry_failed", retry_failed)
        message = {"rollout_id": arguments.name("rollout_id", rollout_id), "retry_failed": retries or None}

        def read(answer: Message) -> ResumedRollout:
            return ResumedRollout(self._read(answer), int(answer.get("retried", 0)))

        kind = _CompoundRequest if retries else MethodRequest
        request = kind(f"{_SERVICE}/ResumeRollout", take=read, **request_of(message, limits.TIMEOUT))
        return cast(Resumed, self._perform(self._nodes.run(replace(request, is_idempotent=False))))

    def cancel(self, rollout_id: str, *, force: bool = False) -> One:
        """Cancels a rollout permanently, and returns the updated `Rollout`.

        Args:
            rollout_id: The id that the cluster assigned to the rollout.
            force: Also stops the handlers that are running, which can leave their work half done.

        Raises:
            CallError: The request failed.
        """
        message = {
            "rollout_id": arguments.name("rollout_id", rollout_id),
            "force": arguments.flag("force", force) or None,
        }
        return cast(One, self._ask("CancelRollout", message, self._read))

    def _ask(self, method: str, message: Message, take: Callable[[Message], object]) -> Any:
        request = MethodRequest(f"{_SERVICE}/{method}", take=take, **request_of(message, limits.TIMEOUT))
        return self._perform(self._nodes.run(request))

    def _query(self, rollout_id: str, min_index: int | None) -> Message:
        return {"rollout_id": arguments.name("rollout_id", rollout_id), "min_index": self._min_index(min_index)}

    def _min_index(self, min_index: int | None) -> str | None:
        return log_index(max(arguments.optional_integer("min_index", min_index) or 0, self._revision.get()) or None)

    def _wait(self, query: Message, timeout: float) -> Steps[Rollout]:
        deadline, rollout = time.monotonic() + timeout, None
        while rollout is None or rollout.is_in_progress:
            rollout = yield from self._poll(query, rollout, deadline)
        return rollout

    def _watch(self, query: Message) -> ItemSteps[Rollout]:
        rollout = yield from self._poll(query, None, math.inf)
        yield Begun()
        yield Item(rollout)
        while rollout.is_in_progress:
            previous, rollout = rollout, (yield from self._poll(query, rollout, math.inf))
            if rollout != previous:
                yield Item(rollout)

    def _poll(self, query: Message, last: Rollout | None, deadline: float) -> Steps[Rollout]:
        """Reads the rollout. If `last` is given, the node first waits a few seconds for a change."""
        # The first request fails sooner, because its error probably comes from the configuration.
        outage, attempts = (limits.ROLLOUT_OUTAGE, math.inf) if last else (limits.TIMEOUT, limits.ATTEMPTS)
        message = {**query, "min_index": log_index(last.revision), "wait": True} if last else query
        left = deadline - time.monotonic()
        request = _Poll(f"{_SERVICE}/GetRollout", take=self._read, **request_of(message, min(outage, left)))
        try:
            return (yield from run_unattended(self._nodes, request, attempts if self._has_renewable_token else 1))
        except CallError as error:
            if left <= outage and (error.reason == DEADLINE or may_retry(error, idempotent=True)):
                raise TimeoutError(f"timed out waiting for rollout {query['rollout_id']}") from error
            raise

    def _read(self, answer: Message) -> Rollout:
        return self._seen(answer["rollout"])

    def _seen(self, message: Message) -> Rollout:
        rollout = _rollout(message)
        self._revision.raise_to(rollout.revision)
        return rollout


class _Poll(MethodRequest[Rollout]):
    """A read that outlasts restarts of the nodes."""

    @property
    def is_persistent(self) -> bool:
        return True


class _CompoundRequest(MethodRequest[T]):
    """A request that makes several changes. If one finds no leader, the earlier ones have still been made."""

    def read(self, response: Response) -> T:
        try:
            return super().read(response)
        except NotExecuted as error:
            if error.code != "unavailable":
                raise
            raise PerhapsExecuted(error.message, reason=error.reason, code=error.code, node=error.node) from None


def _waves(waves: Iterable[float]) -> list[float]:
    if not isinstance(waves, Iterable):
        raise TypeError(f"waves must be a list of percentages, not {type(waves).__name__}")
    percentages = [arguments.percentage("a wave", wave) for wave in waves]
    if not percentages:
        raise ValueError("waves must not be empty; to reach all devices in one wave, omit it")
    return percentages


def _limit(count: int | None, percent: float | None) -> Message:
    if percent is None:
        return {"max_failed": arguments.optional_integer("max_failed", count)}
    if count is not None:
        raise ValueError("max_failed cannot be combined with max_failed_percent")
    return {"max_failed_percent": arguments.percentage("max_failed_percent", percent)}


def _rollout(rollout: Message) -> Rollout:
    reason, percent = rollout.get("pause_reason"), rollout.get("max_failed_percent")
    return Rollout(
        rollout_id=rollout["rollout_id"],
        namespace=rollout.get("namespace", ""),
        group=rollout.get("group", ""),
        action=rollout.get("action", ""),
        key=rollout.get("key", ""),
        sender=rollout.get("sender", ""),
        sender_revoked=rollout.get("sender_revoked", False),
        state=rollout.get("state", "").removeprefix("ROLLOUT_STATE_"),
        pause_reason=reason.removeprefix("ROLLOUT_PAUSE_REASON_") if reason else None,
        message=rollout.get("message", ""),
        waves=tuple(float(wave) for wave in rollout.get("waves", [])),
        wave=rollout.get("wave", 0),
        max_failed=int(rollout.get("max_failed", 0)) if percent is None else None,
        max_failed_percent=None if percent is None else float(percent),
        wave_wait=float(rollout.get("wave_wait", "0s").removesuffix("s")),
        create_time=cast(datetime, time_of(rollout.get("create_time"))),
        start_time=time_of(rollout.get("start_time")),
        wait_end_time=time_of(rollout.get("wait_end_time")),
        expire_time=cast(datetime, time_of(rollout.get("expire_time"))),
        revision=int(rollout.get("revision", 0)),
        **{name: int(rollout.get(name, 0)) for name in _COUNTS},
    )
