"""Exceptions for failed calls. The exception type indicates whether the device ran the handler."""

from __future__ import annotations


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

    def __str__(self) -> str:
        """Returns the message, prefixed with the reason if there is one."""
        return f"{self.reason}: {self.message}" if self.reason else self.message


class NotExecuted(CallError):
    """The handler did not start, so it is safe to retry."""

    outcome = "NOT_EXECUTED"


class PerhapsExecuted(CallError):
    """The device may have run the handler. Retry only if the call is idempotent."""


class Executed(CallError):
    """The handler ran and failed, or its reply was lost. A retry runs it again."""

    outcome = "EXECUTED"


OUTCOMES: dict[str, type[CallError]] = {error.outcome: error for error in (NotExecuted, PerhapsExecuted, Executed)}
