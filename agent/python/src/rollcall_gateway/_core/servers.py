"""Selects the server to dial next.

Servers are tried in rounds: addresses that a node recommended, then the last good server, then the
configured and learned addresses.
"""

from __future__ import annotations

from collections import deque
from urllib.parse import urlsplit

from . import limits


def with_scheme(address: str, like: str) -> str | None:
    """Converts an address advertised by a node to a URL, or returns None if it is invalid.

    The scheme is taken from the configured server `like`, so a node cannot downgrade TLS.
    """
    url = f"{like.partition('://')[0]}://{address.strip().rpartition('://')[2].rstrip('/')}"
    try:
        parts = urlsplit(url)
        plain = parts.hostname and parts.port and parts.username is None
    except ValueError:
        return None
    return url if plain and not (parts.path or parts.query or parts.fragment or " " in url) else None


class Servers:
    """The configured and learned servers of a device."""

    def __init__(self, own: list[str]) -> None:
        """Takes the configured servers, which the first round tries in the given order."""
        self._own = own
        self._learned: list[str] = []
        self._has_learned = False
        self._last_good: str | None = None
        self._avoided: str | None = None
        self._silent: str | None = None
        #: The servers that have not been tried in this round.
        self._round: deque[str] = deque()
        self._rounds = 0

    def __len__(self) -> int:
        """Returns the number of configured and learned servers."""
        return len(self._own) + len(self._learned)

    def next(self, random: float) -> str:
        """Returns the next server to dial."""
        if not self._round:
            self._fill(random)
        return self._round.popleft()

    def good(self, server: str) -> None:
        """Records an attach. `server` is dialled first after a disconnect, because it may still hold the session."""
        self._last_good, self._avoided, self._silent = server, None, None
        self._round.clear()

    def mark_silent(self, server: str) -> None:
        """Records a heartbeat timeout. `server` keeps its position, because only the network path may have failed."""
        self._silent = server

    def take_suspicion(self, server: str) -> bool:
        """Returns True if `server` may be down and there are alternatives, so it should get a short dial timeout.

        Does so only once per heartbeat timeout, because the server may be the only reachable one, over a slow network.
        """
        if self._silent != server:
            return False
        self._silent = None
        return len(self) > 1

    def avoid(self, server: str) -> None:
        """Moves a server that is not accepting connections to the end of the next round."""
        self._avoided = server
        self._round.clear()

    def prefer(self, addresses: list[str], random: float) -> None:
        """Puts addresses that a node recommended, best first, at the front of the current round."""
        if not addresses:
            return
        self._fill(random)
        urls = self._urls(addresses)
        self._round = deque([*urls, *(server for server in self._round if server not in urls)])

    def learn(self, addresses: list[str]) -> None:
        """Replaces the learned addresses with those that a node advertised."""
        self._learned = [url for url in self._urls(addresses) if url not in self._own]
        self._has_learned = True

    def restore(self, addresses: list[str]) -> None:
        """Adds stored addresses to the end of the current round, unless a node has advertised newer ones."""
        if self._has_learned:
            return
        self.learn(addresses)
        if self._rounds > 0:
            self._round.extend(self._learned)

    def _urls(self, addresses: list[str]) -> list[str]:
        urls = (with_scheme(address, self._own[0]) for address in addresses[: limits.LEARNED_SERVERS])
        return list(dict.fromkeys(url for url in urls if url))

    def _fill(self, random: float) -> None:
        """Starts a round: the last good server, the others from a random offset, and the avoided server last.

        The random offset spreads a failed node's devices over the remaining nodes. Only the first
        round keeps the configured order.
        """
        servers = [*self._own, *self._learned]
        if self._rounds > 0:
            start = min(int(random * len(servers)), len(servers) - 1)
            servers = servers[start:] + servers[:start]
        self._rounds += 1
        servers.sort(key=lambda server: 2 if server == self._avoided else 0 if server == self._last_good else 1)
        self._round = deque(servers)
