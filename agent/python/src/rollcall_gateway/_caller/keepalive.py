"""TCP keepalive, which detects a dead peer on an idle stream."""

from __future__ import annotations

import socket
from typing import Protocol

from . import limits


class Socket(Protocol):
    """A `socket.socket` or asyncio's `TransportSocket`."""

    def setsockopt(self, level: int, option: int, value: int, /) -> None:
        """Sets a socket option."""


def keep_alive(connection: Socket) -> None:
    """Enables TCP keepalive. The names of the options differ between operating systems."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    options = {
        "TCP_KEEPIDLE": limits.KEEPALIVE_INTERVAL,
        "TCP_KEEPALIVE": limits.KEEPALIVE_INTERVAL,
        "TCP_KEEPINTVL": limits.KEEPALIVE_INTERVAL,
        "TCP_KEEPCNT": limits.KEEPALIVE_PROBES,
    }
    for name, value in options.items():
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
