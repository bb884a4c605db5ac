"""Writes to a Rollcall cluster in the background while a scenario restarts, scales or crashes its nodes."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from .release import Release
from .waiting import log, wait_until

# A write counts as failed only if no attempt succeeds for this many seconds, because a single
# attempt may fail during a leader election.
WRITE_TIMEOUT = 30


class Writer:
    """A context manager that registers a device every second through the API Service.

    On exit it asserts that no write failed, unless `may_fail` is set, and that every acknowledged
    device is still registered.
    """

    def __init__(self, release: Release, *, may_fail: bool = False) -> None:
        self._release, self._may_fail = release, may_fail
        self._stop = threading.Event()
        self._executor = ThreadPoolExecutor(1)
        self.acknowledged: set[str] = set()
        self.failed_attempts = 0
        self.failed_writes = 0

    def __enter__(self) -> Self:
        self.acknowledged.add(self._release.write())
        self._running = self._executor.submit(self._run)
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self._stop.set()
        self._executor.shutdown()
        self._running.result()
        log(f"{len(self.acknowledged)} writes, {self.failed_writes} failed, {self.failed_attempts} failed attempts")
        if error_type is None:
            assert self._may_fail or not self.failed_writes, f"{self.failed_writes} writes failed"
            self.acknowledged.add(self._release.write())
            # Poll, because a read through the Service may reach a follower that has not applied the
            # last write yet.
            wait_until(lambda: self.acknowledged <= self._release.devices(), "all acknowledged writes are visible")

    def _run(self) -> None:
        last_outcome = time.monotonic()
        while not self._stop.wait(1):
            device, result = self._release.try_write()
            if result.code == 0:
                self.acknowledged.add(device)
                last_outcome = time.monotonic()
                continue
            log(f"write attempt failed: {result.stderr.strip()}")
            self.failed_attempts += 1
            if time.monotonic() - last_outcome > WRITE_TIMEOUT:
                self.failed_writes += 1
                last_outcome = time.monotonic()
