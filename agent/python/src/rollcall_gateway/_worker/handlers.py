"""Runs the handlers of a device: coroutines in the event loop, plain functions in threads.

This is the error boundary. Decoding the payload, running the handler and converting its result all happen inside it,
so the state machine only ever receives a validated `Reply` or a `Failed`.

Outcomes are reported once per turn of the event loop, so that their results share a write. Most handlers finish in
their first turn, and only the others get a timer for their deadline.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import math
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from .._awaitables import PLAIN_TYPES, discard, is_pending, resolve
from .._compression import MIN_BYTES, is_compressible
from .._core import limits
from .._core.admission import ANY_ACTION, HEALTH_ACTION
from .._core.events import Failed, Reply
from .._exceptions import is_from_signal, log, log_exception, reason
from .._metadata import Metadata
from .._session import messages as wire
from .action import Action
from .outcomes import compressed, failure_of, reply_of, shortened
from .output import Output, generated_reply
from .subtasks import HANDLER, create_handler_task
from .threads import Threads

_CANCELLED = Failed("the handler was cancelled by application code")


@dataclass(eq=False)
class Call:
    """Details of an incoming call. A handler receives it as its second argument, if it has one."""

    action: str
    #: The raw payload. The handler's first argument is the decoded value.
    payload: bytes
    #: The media type of the payload; empty if the caller did not set one.
    content_type: str
    #: The caller's metadata.
    metadata: dict[str, str]
    #: The request id of the call.
    request_id: str
    #: The group that was called.
    group: str
    #: Seconds that remained until the caller's deadline when the call arrived, or None without a
    #: deadline.
    timeout: float | None
    #: Becomes True when the call is cancelled or times out. A coroutine is also cancelled with
    #: `CancelledError`. A plain function cannot be interrupted, and should poll this flag.
    cancelled: bool = False
    #: The caller's identity as verified by the cluster, such as `token:shop` or
    #: `device:default/kiosk-1`. It is `anyone` without credentials, and empty if it is unknown.
    caller: str = ""


@dataclass(eq=False, slots=True)
class Run:
    """The state of a handler. It is separate from the `Call`, which the handler can modify."""

    call_id: int
    request: wire.Call
    #: None for the health call.
    action: Action | None
    #: When the handler was started, on the event loop's clock.
    started: float
    deadline: float | None
    #: The largest reply to compress, or 0 if the reply must not be compressed.
    compress_up_to: int
    #: True if the caller asked for a stream.
    may_stream: bool
    #: None unless the handler takes it as an argument.
    call: Call | None = None
    task: asyncio.Task[None] | None = None
    timer: asyncio.TimerHandle | None = None
    #: A thread cannot be stopped, so the call keeps its share of the capacity until the thread returns.
    is_in_thread: bool = False
    is_aborted: bool = False
    is_finished: bool = False
    #: None if the handler is running or was aborted.
    outcome: Reply | Failed | None = None
    #: None unless the handler has returned a generator.
    output: Output | None = None


class _Pending(NamedTuple):
    """A plain function returned an awaitable or an async generator, which needs the event loop."""

    awaitable: object


class Handlers:
    """Starts, tracks and aborts a device's handlers."""

    def __init__(
        self,
        actions: dict[str, Action],
        capacity: int,
        report: Callable[[list[Run], float], None],
        output_for: Callable[[Run, Reply], Output],
    ) -> None:
        #: Shared with `Device`. Other threads may add actions.
        self._actions = actions
        #: Receives the finished handlers and the current time.
        self._report = report
        self._output_for = output_for
        self._loop = asyncio.get_running_loop()
        #: One thread per unit of capacity, so an admitted call always has a thread.
        self._threads = Threads(capacity)
        self._running: dict[int, Run] = {}
        #: The handlers that have started, and those that have finished, since the last `_end_turn`.
        self._started: list[Run] = []
        self._finished: list[Run] = []
        self._is_turn_scheduled = False
        self._process = os.getpid()

    def action_of(self, name: str) -> Action | None:
        """Returns the handler of an admitted call, or None for the health call."""
        return None if name == HEALTH_ACTION else self._actions.get(name) or self._actions[ANY_ACTION]

    def start(self, run: Run) -> None:
        """Starts a handler. Call `schedule_turn` after the last one."""
        action = run.action
        run.is_in_thread = action is not None and not action.is_async
        if action and action.arity == 2:
            request = run.request
            run.call = Call(
                action=request.action,
                payload=request.payload,
                content_type=request.content_type,
                metadata=Metadata(request.metadata),
                request_id=request.request_id,
                group=request.group,
                timeout=request.remaining,
                caller=request.caller,
            )
        self._running[run.call_id] = run
        self._started.append(run)
        run.task = create_handler_task(self._loop, self._run(run))

    def schedule_turn(self) -> None:
        """Schedules `_end_turn` to run after the first step of each handler that was just started."""
        if not self._is_turn_scheduled and (self._started or self._finished):
            self._is_turn_scheduled = True
            self._loop.call_soon(self._end_turn)

    def abort(self, call_id: int) -> None:
        """Marks a call as cancelled, and cancels its task unless it is running in a thread."""
        run = self._running.get(call_id)
        if run is None or run.task is None:
            return
        run.is_aborted = True
        if run.call:
            run.call.cancelled = True
        if run.output:
            run.output.stop()
        if not run.is_in_thread:
            run.task.cancel()

    def set_capacity(self, call_id: int, capacity: int) -> None:
        """Lets a streaming handler produce `capacity` more bytes."""
        run = self._running.get(call_id)
        if run and run.output:
            run.output.set_capacity(capacity)

    async def clean_up(self) -> None:
        """Aborts all handlers, and gives them `CLEANUP_TIMEOUT` to end before the process may exit."""
        for run in list(self._running.values()):
            # A second cancellation would interrupt an `await` in a `finally` block.
            if not run.is_aborted:
                self.abort(run.call_id)
        deadline = self._loop.time() + limits.CLEANUP_TIMEOUT
        # Awaiting the tasks is not enough, because a thread outlives a task that was cancelled.
        while (self._running or self._threads.is_busy) and self._loop.time() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(limits.CLEANUP_POLL_INTERVAL)

    def close(self) -> None:
        """Aborts all handlers without waiting for threads that are still running."""
        for call_id in list(self._running):
            self.abort(call_id)
        self._threads.close()

    def _end_turn(self) -> None:
        self._is_turn_scheduled = False
        for run in self._started:
            if not run.is_finished:
                self._watch(run)
        self._started.clear()
        finished = self._finished
        self._finished = []
        now = self._loop.time()
        for run in finished:
            run.task = None
            if run.timer:
                run.timer.cancel()
            if action := run.action:
                if now - run.started > limits.SLOW_HANDLER_THRESHOLD:
                    action.slow_until = now + limits.SLOW_ACTION_TTL
                elif action.slow_until == math.inf:
                    action.slow_until = now
        self._report(finished, now)

    def _watch(self, run: Run) -> None:
        """Enforces the deadline of a handler that has outlasted its first turn."""
        if run.deadline is not None:
            run.timer = self._loop.call_at(run.deadline + limits.DEADLINE_SLACK, self.abort, run.call_id)
        if run.task:
            run.task.add_done_callback(lambda _: self._finish_unstarted(run))

    def _finish_unstarted(self, run: Run) -> None:
        """Ends a handler whose task was cancelled before its first step, and so never entered `_run`."""
        if not run.is_finished:
            self._finish(run, _CANCELLED)

    def _finish(self, run: Run, outcome: Reply | Failed) -> None:
        if run.output:
            run.output.flush()
            # The output refers to `run`, so break the cycle to free its bytes immediately.
            run.output = None
        del self._running[run.call_id]
        run.is_finished = True
        if not run.is_aborted:
            run.outcome = outcome
        self._finished.append(run)
        if not self._is_turn_scheduled:
            self.schedule_turn()

    async def _run(self, run: Run) -> None:
        """Runs a handler. Any exception becomes a failure for the caller."""
        action = run.action
        outcome: Reply | Failed
        try:
            if action is None:
                outcome = await self._check_health()
            elif action.is_async:
                HANDLER.set(run)
                outcome = await self._invoke_async(run, action)
            else:
                outcome = await self._invoke_in_thread(run, action)
            if run.compress_up_to and type(outcome) is Reply and len(outcome.payload) >= MIN_BYTES:
                outcome = await self._compress(run, outcome)
        except asyncio.CancelledError as error:
            if not run.is_aborted:
                log_exception(f"the handler of {run.request.action!r} was cancelled by application code", error)
                if run.is_in_thread:
                    # Cancelling the task, as `asyncio.run` does at exit, does not stop its thread.
                    self.abort(run.call_id)
                    run.outcome = _CANCELLED
            outcome = _CANCELLED
        except GeneratorExit:
            raise
        except BaseException as error:  # for example, no thread could be started
            if is_from_signal(error):
                self._finish(run, _CANCELLED)
                raise
            outcome = failure_of(run.request.action, error)
        self._finish(run, outcome)

    async def _check_health(self) -> Reply:
        """Runs a health check. If any handler is a plain function, waits for a free thread to detect a hung pool."""
        # A stream may occupy its thread for any length of time, which does not indicate a hung pool.
        is_streaming = any(run.output and run.may_stream and run.is_in_thread for run in self._running.values())
        if not is_streaming and not all(action.is_async for action in list(self._actions.values())):
            await asyncio.wrap_future(self._threads.submit(lambda: None))
        return Reply(b"")

    async def _compress(self, run: Run, reply: Reply) -> Reply:
        size = len(reply.payload)
        if size > run.compress_up_to or not is_compressible(reply.payload, reply.content_type, reply.metadata):
            return reply
        if size <= limits.INLINE_COMPRESSION_BYTES:
            return compressed(reply)
        return await asyncio.wrap_future(self._threads.submit(lambda: compressed(reply)))

    async def _invoke_async(self, run: Run, action: Action) -> Reply | Failed:
        try:
            arguments = _arguments(run, action)
        except ValueError as error:
            return _undecodable(run, error)
        try:
            value = await action.function(*arguments)
            if type(value) not in PLAIN_TYPES:
                value = await resolve(value)
                if reply := generated_reply(value):
                    return await self._generate(run, reply)
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # noqa: BLE001 a handler can only fail its own call
            return self._failed(run, error)
        return self._reply(run, value)

    async def _invoke_in_thread(self, run: Run, action: Action) -> Reply | Failed:
        context = contextvars.copy_context()
        outcome = await asyncio.wrap_future(self._threads.submit(lambda: context.run(self._invoke, run, action)))
        run.is_in_thread = False
        return await self._await(run, outcome.awaitable) if isinstance(outcome, _Pending) else outcome

    def _invoke(self, run: Run, action: Action) -> Reply | Failed | _Pending:
        """Calls a plain function, in its thread."""
        try:
            arguments = _arguments(run, action)
        except ValueError as error:
            return _undecodable(run, error)
        try:
            value = action.function(*arguments)
            if is_pending(value):
                return _Pending(value)
            if type(value) not in PLAIN_TYPES and (reply := generated_reply(value)):
                return _Pending(reply) if inspect.isasyncgen(reply.payload) else self._drain(run, reply)
        except BaseException as error:  # noqa: BLE001 a handler can only fail its own call
            return self._failed(run, error)
        return self._reply(run, value)

    async def _await(self, run: Run, awaitable: object) -> Reply | Failed:
        try:
            if run.is_aborted:
                discard(awaitable)
                raise asyncio.CancelledError
            HANDLER.set(run)
            value = await resolve(awaitable)
            if reply := generated_reply(value):
                return await self._generate(run, reply)
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # noqa: BLE001 a handler can only fail its own call
            return self._failed(run, error)
        return self._reply(run, value)

    async def _generate(self, run: Run, reply: Reply) -> Reply | Failed:
        """Runs the generator in `reply`: an async one in this task, and a plain one in a thread."""
        if run.is_aborted:
            raise asyncio.CancelledError
        if inspect.isasyncgen(reply.payload):
            run.output = self._output_for(run, reply)
            outcome = await run.output.drain_async(reply.payload)
            self._end_forked_child(0)
            return outcome
        context = contextvars.copy_context()
        run.is_in_thread = True
        outcome = await asyncio.wrap_future(self._threads.submit(lambda: context.run(self._drain, run, reply)))
        run.is_in_thread = False
        return outcome

    def _drain(self, run: Run, reply: Reply) -> Reply | Failed:
        """Runs a plain generator, in its thread."""
        run.output = output = self._output_for(run, reply)
        # `abort` sets `is_aborted` before it reads `output`, so a concurrent abort is never missed.
        if run.is_aborted:
            return _CANCELLED
        try:
            outcome = output.drain(reply.payload)
        except BaseException as error:  # noqa: BLE001 a handler can only fail its own call
            return self._failed(run, error)
        self._end_forked_child(0)
        return outcome

    def _reply(self, run: Run, value: object) -> Reply | Failed:
        self._end_forked_child(0)
        try:
            return reply_of(value)
        except BaseException as error:  # noqa: BLE001 converting a value runs its methods
            return self._failed(run, error, "the handler's result cannot be sent")

    def _failed(self, run: Run, error: BaseException, context: str = "") -> Failed:
        if type(error) is SystemExit and (error.code is None or type(error.code) is int):
            self._end_forked_child(error.code or 0)
        if is_from_signal(error):
            raise error
        failure = failure_of(run.request.action, error, context)
        self._end_forked_child(1)
        # A generator that has produced output has run, even if the caller never receives that output.
        return failure._replace(rejected=False) if run.output and run.output.has_begun else failure

    def _end_forked_child(self, status: int) -> None:
        """Exits a forked child that returns from its handler, which would otherwise run as a second device."""
        if os.getpid() == self._process:
            return
        with suppress(Exception):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(status & 0xFF)


def _arguments(run: Run, action: Action) -> tuple[Any, ...]:
    """Returns the arguments for a handler, decoding the payload only if it takes any."""
    if not action.arity:
        return ()
    value = action.argument(run.request.payload, run.request.content_type)
    return (value,) if action.arity == 1 else (value, run.call)


def _undecodable(run: Run, error: ValueError) -> Failed:
    # The message may quote the payload.
    problem = shortened(reason(error))
    log.warning("the handler of %r was not called: %s", run.request.action, problem)
    return Failed(f"the handler was not called: {problem}", code="INVALID_PAYLOAD", rejected=True)
