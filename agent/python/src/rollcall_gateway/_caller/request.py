"""The base class of HTTP requests to a node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Generic, TypeVar

from .http1 import Response

T = TypeVar("T")


@dataclass(frozen=True)
class Request(ABC, Generic[T]):
    """A request whose response decodes to a `T`."""

    path: str
    headers: list[tuple[str, str]]
    body: bytes
    #: Total timeout including retries, in seconds.
    timeout: float
    #: True if the request may be retried when its outcome is unknown.
    is_idempotent: bool

    @property
    def is_endless(self) -> bool:
        """True for streaming requests."""
        return False

    @property
    def is_persistent(self) -> bool:
        """True if the request is retried until the timeout, without a limit on attempts or a retry budget."""
        return self.is_endless

    @abstractmethod
    def target(self, left: float) -> str:
        """Returns the path and query string for an attempt with `left` seconds remaining."""

    def headers_for(self, left: float) -> list[tuple[str, str]]:  # noqa: ARG002 subclasses send the time that is left
        """Returns the headers for an attempt with `left` seconds remaining."""
        return self.headers

    @abstractmethod
    def read(self, response: Response) -> T:
        """Decodes `response`.

        Raises:
            CallError: The response reports a failure.
        """
