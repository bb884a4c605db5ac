"""Tokens and certificates, read again when their files change."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, wait
from contextvars import copy_context
from functools import partial
from io import FileIO
from os import PathLike
from pathlib import Path

from ._awaitables import discard, is_async, is_pending, resolve
from ._exceptions import is_from_signal, reason
from ._worker.threads import Threads

File = str | PathLike[str]
#: A token, or a function that returns one. The function may block: it runs in a thread where
#: necessary.
TokenSource = str | Callable[[], str]
#: Like `TokenSource`, but the function may also be asynchronous.
AsyncTokenSource = TokenSource | Callable[[], Awaitable[str]]

_TOO_SLOW = "the token function did not return in time"


class TokenError(ValueError):
    """There is no usable token. The message never contains the token."""


class Token:
    """The bearer token of a device or caller."""

    def __init__(self, token: AsyncTokenSource | None, token_file: File | None) -> None:
        if token is not None and token_file is not None:
            raise ValueError("pass either token or token_file, not both")
        if not (token is None or isinstance(token, str) or callable(token)):
            raise TypeError(f"token must be a string or a function, not {type(token).__name__}")
        self._source = self._checked(token) if isinstance(token, str) else token
        self._file = None if token_file is None else _file("token_file", token_file)
        #: True if the token comes from a function, so that `get` may block.
        self.is_function = callable(token)
        #: The file's most recent content, and the token in it.
        self._parsed: tuple[bytes, str] | None = None

    @property
    def is_renewable(self) -> bool:
        """True if the token comes from a file or function, and can therefore change."""
        return self._file is not None or callable(self._source)

    def get(self) -> str | None:
        """Returns the current token, or None if none is configured.

        Raises:
            Exception: The file cannot be read, the function failed, or the token is malformed.
        """
        if self._file is not None:
            return self._read(self._file)
        return self._checked(self._source()) if callable(self._source) else self._source

    def get_within(self, timeout: float) -> str | None:
        """Like `get`, but runs a function in a thread with a timeout, and wraps its exceptions in `TokenError`."""
        if not callable(self._source):
            return self.get()
        result = _start_thread(self._source)
        if not wait([result], timeout).done:
            raise TokenError(_TOO_SLOW)
        return self._checked(result.result())

    def _read(self, file: Path) -> str:
        with FileIO(file) as opened:
            data = opened.readall()
        parsed = self._parsed
        if parsed is None or parsed[0] != data:
            parsed = self._parsed = (data, self._parse(file, data))
        return parsed[1]

    def _parse(self, file: Path, data: bytes) -> str:
        try:
            # Windows PowerShell redirects output as UTF-16.
            return self._checked(data.decode(json.detect_encoding(data)))
        except ValueError:
            raise TokenError(f"{file} does not contain a valid token") from None

    async def get_async(self, timeout: float | None = None) -> str | None:
        """Like `get`, but does not block the event loop, and wraps a function's exceptions in `TokenError`."""
        if not callable(self._source):
            return self.get()
        # Use a separate task to distinguish a `CancelledError` raised by the token function from
        # the cancellation of this coroutine.
        task = asyncio.create_task(self._ask(self._source))
        try:
            await asyncio.wait([task], timeout=timeout)
        finally:
            task.cancel()
        if not task.done():
            raise TokenError(_TOO_SLOW)
        if task.cancelled():
            raise TokenError("the token function was cancelled")
        return task.result()

    async def _ask(self, function: Callable[[], object]) -> str:
        try:
            token = function() if is_async(function) else await asyncio.wrap_future(_start_thread(function))
            return self._checked(await resolve(token))
        except BaseException as error:
            if issubclass(type(error), asyncio.CancelledError) or is_from_signal(error):
                raise
            raise TokenError(reason(error)) from error

    @staticmethod
    def _checked(token: object) -> str:
        if is_pending(token):
            discard(token)
            raise TokenError("the token function returned an awaitable, which needs an AsyncClient")
        if not isinstance(token, str):
            raise TokenError(f"the token function returned {type(token).__name__} instead of a string")
        token = str.strip(token)
        if not token or not token.isascii() or not token.isprintable() or " " in token:
            raise TokenError("the token is empty, or contains spaces or characters other than printable ASCII")
        return token


def _start_thread(function: Callable[[], object]) -> Future[object]:
    def call() -> object:
        try:
            return function()
        except BaseException as error:
            # Wrap the exception, because an asyncio future rejects some types, such as
            # `StopIteration`.
            raise TokenError(reason(error)) from error

    # Use a dedicated daemon thread, so that a hung function blocks neither interpreter exit nor
    # asyncio's default executor.
    threads = Threads(1)
    result = threads.submit(partial(copy_context().run, call))
    threads.close()
    return result


def _file(argument: str, path: File) -> Path:
    if not isinstance(path, (str, bytes, PathLike)):
        raise TypeError(f"{argument} must be a path, not {type(path).__name__}")
    # Make the path absolute, because a handler may change the working directory before the file is
    # read again.
    return Path(os.fsdecode(path)).absolute()


class Tls:
    """The CA and client certificate for TLS connections."""

    def __init__(self, ca: File | None, cert: File | None, key: File | None) -> None:
        if (cert is None) != (key is None):
            raise ValueError("cert and key must be passed together")
        self._ca = _file("ca", ca) if ca else None
        self._cert = _file("cert", cert) if cert else None
        self._key = _file("key", key) if key else None
        self._read_at: list[int] | None = None
        self._context: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        """Returns the context for a new connection, and reloads it if a file has changed.

        Raises:
            OSError: A file cannot be read, or is not a valid certificate or key.
        """
        read_at = [file.stat().st_mtime_ns for file in (self._ca, self._cert, self._key) if file]
        if self._context is None or read_at != self._read_at:
            context = ssl.create_default_context(cafile=self._ca)
            if self._cert:
                context.load_cert_chain(self._cert, self._key)
            self._read_at, self._context = read_at, context
        return self._context
