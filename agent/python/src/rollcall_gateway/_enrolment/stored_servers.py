"""Stores the addresses that nodes advertise, so that a restarted device finds its cluster without its first node.

The list is stored next to the key but not in its record, so a failed write cannot damage the key. It
names the configured servers, and is ignored once they change. No connection waits for the store, and
its failures are only logged.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import NamedTuple

from .._core import limits
from .._exceptions import log, reason
from .._worker.threads import Threads


class ServerStore(NamedTuple):
    """The functions that read and replace the stored text. They may block."""

    load: Callable[[], str | None]
    save: Callable[[str], object]


class StoredServers:
    """The stored addresses of one device. `close` must be called when the device has stopped."""

    def __init__(self, store: ServerStore, configured: list[str]) -> None:
        self._store = store
        self._configured = sorted(configured)
        # A dedicated thread keeps the operations in order, and never delays those on the key.
        self._thread = Threads(1)
        #: The content of the store, or None if it is unknown. Only the thread uses it.
        self._stored: str | None = None
        self._newest = ""
        self._write: Future[None] | None = None

    def load(self, on_loaded: Callable[[list[str]], object]) -> None:
        """Reads the addresses in the background, and passes them to `on_loaded` on that thread."""
        self._thread.submit(partial(self._load_blocking, on_loaded))

    def save(self, addresses: list[str]) -> None:
        """Stores the addresses in the background, if they have changed."""
        self._newest = self._encode(addresses)
        # A write that has not started will use the newest text.
        if self._write is None or self._write.running() or self._write.done():
            self._write = self._thread.submit(self._save_blocking)

    def close(self) -> None:
        """Ends the thread once it is idle."""
        self._thread.close()

    def _encode(self, addresses: list[str]) -> str:
        return json.dumps({"configured": self._configured, "learned": sorted(addresses[: limits.LEARNED_SERVERS])})

    def _load_blocking(self, on_loaded: Callable[[list[str]], object]) -> None:
        try:
            text = self._store.load()
            self._stored = self._encode([]) if text is None else text
            content = json.loads(self._stored)
            learned = content["learned"]
            if not isinstance(learned, list) or not all(isinstance(address, str) for address in learned):
                raise ValueError("the content is not a list of addresses")
            if content["configured"] == self._configured:
                on_loaded(learned)
        except Exception as error:  # noqa: BLE001 the program's store may fail in any way
            log.warning("failed to read the stored node addresses: %s", reason(error))

    def _save_blocking(self) -> None:
        text = self._newest
        if text == self._stored:
            return
        try:
            self._store.save(text)
            self._stored = text
        except Exception as error:  # noqa: BLE001 the program's store may fail in any way
            self._stored = None
            log.warning("failed to store the node addresses: %s", reason(error))
