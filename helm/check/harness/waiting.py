"""Waits for conditions, and logs a scenario's steps."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# The default timeout in seconds. It is generous to allow for an overloaded machine, and only a
# failing scenario waits this long.
TIMEOUT = 240


def log(message: str) -> None:
    """Prints a timestamped message, which pytest shows if the scenario fails or `-s` is given."""
    print(time.strftime("%H:%M:%S"), message, flush=True)


def wait_until(condition: Callable[[], T | None], what: str, *, timeout: float = TIMEOUT, interval: float = 1) -> T:
    """Polls `condition` until it returns a true value, and returns that value."""
    began = time.monotonic()
    while not (value := condition()):
        if time.monotonic() - began > timeout:
            raise AssertionError(f"timed out after {timeout} s waiting until {what}")
        time.sleep(interval)
    log(f"after {time.monotonic() - began:.0f} s: {what}")
    return value
