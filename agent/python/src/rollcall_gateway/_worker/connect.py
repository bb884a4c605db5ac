"""Connects to a device port with the `websockets` library, which handles proxies, TLS and redirects."""

from __future__ import annotations

import re
from functools import partial
from typing import Any

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidProxy

from .._core import limits
from .._credentials import Tls
from .._exceptions import reason
from .._session.messages import CloseCode
from .._version import __version__

KEY_REVOKED = "the device's key was revoked"

_LOCAL = re.compile(r"wss?://(localhost|127\.[\d.]+|\[::1\])[:/]", re.IGNORECASE)
#: Matches credentials in a URL, for redaction. Errors about a malformed proxy quote the whole URL.
_USER_INFO = re.compile(r"(?<=://)\S*@")


class NoCredentials(Exception):
    """A device has no credentials for a connection. `code` determines when it tries again."""

    def __init__(self, message: str, code: CloseCode = CloseCode.UNSPECIFIED, *, is_final: bool = False) -> None:
        super().__init__(message)
        self.message = message
        self.code = code
        #: True if the device must stop regardless of `code`.
        self.is_final = is_final


def redacted(error: BaseException) -> str:
    """Returns the message of a connection error, without the credentials of a proxy."""
    return _USER_INFO.sub("***@", reason(error))


async def open_connection(server: str, path: str, tls: Tls, **options: Any) -> ClientConnection:
    """Connects to `path` on `server`. The `options` are passed to `websockets`."""
    scheme, _, rest = server.partition("://")
    url = f"{scheme.replace('http', 'ws')}://{rest}{path}"
    dial = partial(
        connect,
        url,
        user_agent_header=f"rollcall-python/{__version__}",
        ssl=tls.context() if url.startswith("wss:") else None,
        open_timeout=limits.DIAL_TIMEOUT,
        # The protocol has its own heartbeats and compression.
        ping_interval=None,
        compression=None,
        **options,
    )
    try:
        # Use the proxy from the environment, except for loopback addresses.
        return await dial(proxy=None if _LOCAL.match(url) else True)
    except InvalidProxy as error:
        if "://" in error.proxy:
            raise
        # Accept `https_proxy=HOST:PORT` without a scheme, as curl and pip do.
        return await dial(proxy=f"http://{error.proxy}")
