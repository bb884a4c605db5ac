"""Runs the handlers of a device: coroutines in the event loop, plain functions in threads.

This is the error boundary. Decoding the payload, running the handler and converting its result all happen inside it,
so the state machine only ever receives a validated `Reply` or a `Failed`.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from .._awaitables import discard, implementation, is_async, is_pending, resolve
from .._core import limits
from .._core.admission import ANY_ACTION, HEALTH_ACTION
from .._core.events import Failed, Finished, Reply
from .._exceptions import is_from_signal, log, log_exception
from .._metadata import Metadata
from .._session import messages as wire
from .._values import decode_value
from .outcomes import failure_of, reply_of
from .subtasks import guard_subtasks
from .threads import Threads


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


class Action:
    """A handler function and its calling convention."""

    def __init__(self, function: Callable[..., Any]) -> None:
        if not callable(function):
            raise TypeError(f"a handler must be callable, not {type(function).__name__}")
        code = implementation(function)
        if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
            raise TypeError(f"{function!r} is a generator; a handler returns one value, and can use emit() for more")
        self.function = function
        self.is_async = is_async(function)
        #: The number of arguments to pass: 0, 1 (the value) or 2 (the value and the `Call`).
        self.arity = _arity(function)
        if self.arity > 2:
            raise TypeError(
                f"{function!r} takes {self.arity} arguments; a handler receives only the value and the Call"
            )

    def arguments(self, call: Call) -> tuple[Any, ...]:
        """Returns the arguments for the handler, decoding the payload only if it takes any."""
        return (decode_value(call.payload, call.content_type), call)[: self.arity] if self.arity else ()


def _arity(function: Callable[..., Any]) -> int:
    """Returns the number of required positional parameters, or 1 if there are only optional ones."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:
        # Some C functions have no signature.
        return 1
    positional = [each for each in parameters if each.kind not in (each.KEYWORD_ONLY, each.VAR_KEYWORD)]
    needed = [each for each in positional if each.default is each.empty and each.kind is not each.VAR_POSITIONAL]
    return max(len(needed), min(len(positional), 1))


@dataclass(eq=False)
class _Run:
    """The state of a running handler. It is separate from the `Call`, which the handler can modify."""

    call: Call
    name: str
    #: None for the health call.
    action: Action | None
    #: A thread cannot be stopped, so the call keeps its share of the capacity until the thread returns.
    is_in_thread: bool
    is_aborted: bool = False


class _Pending(NamedTuple):
    """A handler returned an awaitable."""

    awaitable: object


class Handlers:
    """Starts, tracks and aborts a device's handlers."""

    def __init__(self, actions: dict[str, Action], capacity: int, report: Callable[[Finished], None]) -> None:
        #: Shared with `Device`. Other threads may add actions.
        self._actions = actions
        self._report = report
        #: One thread per unit of capacity, so an admitted call always has a thread.
        self._threads = Threads(capacity)
        self._running: dict[int, tuple[_Run, asyncio.Task[Reply | Failed]]] = {}
        self._process = os.getpid()

    def start(self, call_id: int, request: wire.Call, deadline: float | None) -> None:
        """Starts the handler of a call. `deadline` uses the event loop's clock."""
        call = Call(
            action=request.action,
            payload=request.payload,
            content_type=request.content_type,
            metadata=Metadata(request.metadata),
            request_id=request.request_id,
            group=request.group,
            timeout=request.remaining,
        )
        action = None if call.action == HEALTH_ACTION else self._actions.get(call.action) or self._actions[ANY_ACTION]
        run = _Run(call, call.action, action, is_in_thread=action is not None and not action.is_async)
        loop = asyncio.get_running_loop()
        task = loop.create_task(self._run(run))
        self._running[call_id] = (run, task)
        timer = None
        if deadline is not None:
            timer = loop.call_at(deadline + limits.DEADLINE_SLACK, self.abort, call_id)
        task.add_done_callback(partial(self._finished, call_id, timer))

    def abort(self, call_id: int) -> None:
        """Marks a call as cancelled, and cancels its task unless it is running in a thread."""
        run, task = self._running.get(call_id, (None, None))
        if run and task:
            run.is_aborted = run.call.cancelled = True
            if not run.is_in_thread:
                task.cancel()

    def close(self) -> None:
        """Aborts all handlers without waiting for threads that are still running."""
        for call_id in list(self._running):
            self.abort(call_id)
        self._threads.close()

    def _finished(self, call_id: int, timer: asyncio.TimerHandle | None, task: asyncio.Task[Reply | Failed]) -> None:
        if timer:
            timer.cancel()
        run, _ = self._running.pop(call_id)
        self._report(Finished(call_id, None if run.is_aborted else _outcome(run, task)))

    async def _run(self, run: _Run) -> Reply | Failed:
        if run.action is None:
            # The health check passes through the event loop and, if there are plain functions, the
            # thread pool, so that it detects when either is stuck.
            if not all(action.is_async for action in list(self._actions.values())):
                await asyncio.wrap_future(self._threads.submit(lambda: None))
            return Reply(b"")
        invoke = partial(self._invoke, run, run.action)
        if run.is_in_thread:
            context = contextvars.copy_context()
            outcome = await asyncio.wrap_future(self._threads.submit(lambda: context.run(invoke)))
            run.is_in_thread = False
        else:
            outcome = invoke()
        return await self._await(run, outcome.awaitable) if isinstance(outcome, _Pending) else outcome

    def _invoke(self, run: _Run, action: Action) -> Reply | Failed | _Pending:
        """Calls the handler's function, in a thread or in the event loop."""
        try:
            arguments = action.arguments(run.call)
        except ValueError as error:
            log.warning("the handler of %r was not called: %s", run.name, error)
            return Failed(f"the handler was not called: {error}")
        try:
            value = action.function(*arguments)
            if is_pending(value):
                return _Pending(value)
        except BaseException as error:  # noqa: BLE001 a handler can only fail its own call
            return self._failed(run, error)
        return self._reply(run, value)

    async def _await(self, run: _Run, awaitable: object) -> Reply | Failed:
        try:
            if run.is_aborted:
                discard(awaitable)
                raise asyncio.CancelledError
            guard_subtasks()
            value = await resolve(awaitable)
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # noqa: BLE001 a handler can only fail its own call
            return self._failed(run, error)
        return self._reply(run, value)

    def _reply(self, run: _Run, value: object) -> Reply | Failed:
        self._end_forked_child(0)
        try:
            return reply_of(value)
        except BaseException as error:  # noqa: BLE001 converting a value runs its methods
            return self._failed(run, error, "the handler's result cannot be sent")

    def _failed(self, run: _Run, error: BaseException, context: str = "") -> Failed:
        if type(error) is SystemExit and (error.code is None or type(error.code) is int):
            self._end_forked_child(error.code or 0)
        if is_from_signal(error):
            raise error
        failure = failure_of(run.name, error, context)
        self._end_forked_child(1)
        return failure

    def _end_forked_child(self, status: int) -> None:
        """Exits a forked child that returns from its handler, which would otherwise run as a second device."""
        if os.getpid() == self._process:
            return
        with suppress(Exception):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(status & 0xFF)


def _outcome(run: _Run, task: asyncio.Task[Reply | Failed]) -> Reply | Failed:
    """Returns the outcome of a handler that was not aborted. Any exception becomes a failure for the caller."""
    try:
        return task.result()
    except asyncio.CancelledError as error:
        log_exception(f"the handler of {run.name!r} was cancelled by application code", error)
        return Failed("the handler was cancelled by application code")
    except BaseException as error:  # noqa: BLE001 for example, no thread could be started
        return failure_of(run.name, error)
