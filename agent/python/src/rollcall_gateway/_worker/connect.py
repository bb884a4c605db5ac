"""Connects to a device port with the `websockets` library, which handles proxies, TLS and redirects."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from ipaddress import ip_address, ip_network
from typing import Any
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidProxy

from .._core import limits
from .._credentials import Tls
from .._exceptions import reason
from .._network import connect_tcp, unless_stalled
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


def uses_proxy(server: str) -> bool:
    """Returns True if connections to `server` go through a proxy from the environment."""
    url = urlsplit(_websocket_url(server, "/"))
    host, is_secure, proxies = url.hostname or "", url.scheme == "wss", getproxies()
    # These are the settings from which `websockets` selects the proxy.
    schemes = ("wss", "socks", "https") if is_secure else ("ws", "socks", "https", "http")
    if _LOCAL.match(url.geturl()) or not any(scheme in proxies for scheme in schemes):
        return False
    port = url.port or (443 if is_secure else 80)
    return not (proxy_bypass(f"{host}:{port}") or _is_in_networks(host, proxies.get("no", "")))


def _is_in_networks(host: str, no_proxy: str) -> bool:
    """Matches an IP address against the CIDR entries of `no_proxy`, which `urllib` ignores."""
    for entry in no_proxy.split(","):
        with suppress(ValueError):
            if ip_address(host) in ip_network(entry.strip(), strict=False):
                return True
    return False


def _websocket_url(server: str, path: str) -> str:
    scheme, _, rest = server.partition("://")
    return f"{scheme.replace('http', 'ws')}://{rest}{path}"


async def open_connection(server: str, path: str, tls: Tls, **options: Any) -> ClientConnection:
    """Connects to `path` on `server`. The `options` are passed to `websockets`."""
    url, is_proxied = _websocket_url(server, path), uses_proxy(server)
    dial = partial(
        connect,
        url,
        user_agent_header=f"rollcall-python/{__version__}",
        ssl=tls.context() if url.startswith("wss:") else None,
        open_timeout=limits.DIAL_TIMEOUT + limits.PROXY_TIMEOUT,
        # The protocol has its own heartbeats and compression.
        ping_interval=None,
        compression=None,
        **options,
    )
    if not is_proxied:
        return await _open_directly(url, dial)
    try:
        return await dial(proxy=True)
    except InvalidProxy as error:
        if "://" in error.proxy:
            raise
        # Accept `https_proxy=HOST:PORT` without a scheme, as curl and pip do.
        return await dial(proxy=f"http://{error.proxy}")


async def _open_directly(url: str, dial: Callable[..., Awaitable[ClientConnection]]) -> ClientConnection:
    parts = urlsplit(url)
    is_secure = parts.scheme == "wss"
    connection = await connect_tcp(parts.hostname or "", parts.port or (443 if is_secure else 80), limits.DIAL_TIMEOUT)
    step = "the TLS or WebSocket handshake" if is_secure else "the WebSocket handshake"
    try:
        with unless_stalled(connection, step, limits.DIAL_TIMEOUT):
            return await dial(sock=connection, proxy=None, open_timeout=None)
    except ValueError as error:
        # `websockets` follows redirects only on connections that it has opened itself.
        if "cannot follow redirect" not in str(error):
            raise
    return await dial(proxy=None)
