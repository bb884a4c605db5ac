"""Exceptions for failed calls: a `CallError` for callers, and a `HandlerError` that handlers may raise."""

from __future__ import annotations

from . import _arguments as arguments


class CallError(Exception):
    """A call or another request failed. Catch a subclass to determine whether a retry is safe."""

    #: The outcome: `NOT_EXECUTED`, `UNKNOWN` or `EXECUTED`.
    outcome = "UNKNOWN"

    def __init__(
        self,
        message: str,
        *,
        reason: str = "",
        code: str = "",
        device_id: str | None = None,
        node: str | None = None,
        stage: str | None = None,
        retry_after: float | None = None,
        error_code: str | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        #: The machine-readable reason, such as `NOT_CONNECTED`. Empty if none was reported, as for
        #: a connection error.
        self.reason = reason
        #: The status code, such as `unavailable`.
        self.code = code
        #: The device that the call was routed to, if any.
        self.device_id = device_id
        #: The node on which the call failed, if known.
        self.node = node
        #: For the reason `DEADLINE`, the stage at which the call timed out.
        self.stage = stage
        #: The suggested delay before a retry, in seconds.
        self.retry_after = retry_after
        #: For the reasons `DEVICE_ERROR` and `REJECTED`, the handler's name for the error, if any.
        self.error_code = error_code

    def __str__(self) -> str:
        """Returns the message, prefixed with the reason if there is one."""
        return f"{self.reason}: {self.message}" if self.reason else self.message


class NotExecuted(CallError):
    """The handler did not start, or rejected the call. It is safe to retry, but a rejection will recur."""

    outcome = "NOT_EXECUTED"


class PerhapsExecuted(CallError):
    """The device may have run the handler. Retry only if the call is idempotent."""


class Executed(CallError):
    """The handler ran and failed, or its reply was lost. A retry runs it again."""

    outcome = "EXECUTED"


OUTCOMES: dict[str, type[CallError]] = {error.outcome: error for error in (NotExecuted, PerhapsExecuted, Executed)}


class HandlerError(Exception):
    """Raised by a handler to fail its call with an error code. The caller receives `Executed`.

    Args:
        message: The message for the caller.
        code: The caller's `CallError.error_code`, such as `OUT_OF_PAPER`: at most 64 ASCII letters,
            digits, `_`, `-` and `.`. A subclass may set it as a class attribute instead.

    Raises:
        TypeError: `code` is not a string.
        ValueError: `code` is invalid.
    """

    code: str | None = None

    def __init__(self, message: str, *, code: str | None = None) -> None:
        super().__init__(message)
        self.code = arguments.error_code(self.code if code is None else code)


class Rejected(HandlerError):
    """Raised by a handler for an invalid request, before the call has had any effect.

    The caller receives `NotExecuted` with the reason `REJECTED`, and the device's health is unaffected.
    Once a stream has opened, this is an ordinary `HandlerError`.
    """
