"""Connects an asyncio caller to a node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from .._credentials import Tls
from .._network import connect_tcp, unless_stalled
from . import limits
from .caller import Node

T = TypeVar("T")


async def connect_to(node: Node, tls: Tls, wrap: Callable[..., Awaitable[T]]) -> T:
    """Connects to `node`, and passes the socket and the TLS settings to `wrap`, such as `asyncio.open_connection`."""
    context = tls.context() if node.is_secure else None
    connection = await connect_tcp(node.host, node.port, limits.CONNECT_TIMEOUT)
    with unless_stalled(connection, "the TLS handshake", limits.CONNECT_TIMEOUT):
        return await wrap(sock=connection, ssl=context, server_hostname=node.host if context else None)
